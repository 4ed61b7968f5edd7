-- These rules decide who has sent a message, whether it is signed, and whether it has to wait. They give Postfix its
-- orders in header lines, for milter_header_checks. The variables senders, counts, sent, permits and no_reply
-- are set above.
local util = require "rspamd_util"
local log = require "rspamd_logger"
local rspamd_ip = require "rspamd_ip"
local hash = require "rspamd_cryptobox_hash"
local regexp = require "rspamd_regexp"
local hour = 3600 -- seconds
local week = 7 * 24 * hour -- longer than Postfix retries a delivery
local grace = 120 -- seconds within which the file of senders learns of a new site
local batch = 50 -- recipients that Postfix sends at once: its default_destination_recipient_limit

-- directory returns the file of senders as tables: directory().account["ann@example.org"] is the rest of the line that
-- begins with these two words. The file's first line changes with its content.
local loaded, version
local function directory()
  local file = assert(io.open(senders))
  local first = file:read("*l")
  if first ~= version then
    local tables = { option = {}, server = {}, key = {}, site = {}, account = {}, address = {}, domain = {}, list = {}, inbox = {},
      targets = {}, owner = {}, grant = {}, discards = {}, suspended = {}, since = {}, former = {}, filter = {} }
    for line in file:lines() do
      local kind, name, rest = line:match("^(%S+) (%S+) ?(.*)")
      tables[kind][name] = rest
    end
    loaded, version = tables, first
  end
  file:close()
  return loaded
end

-- mailbox returns the address of one of rspamd's address tables in lower case without +extension, and its domain.
local function mailbox(address)
  local user, domain = ((address or {}).addr or ""):lower():match("^([^+]*).*@([^@]-)%.?$")
  if user then
    return user .. "@" .. domain, domain
  end
end

-- received parses the first Received line, which the cluster's Postfix that accepted the message has written. The raw
-- value is used, since a client could hide text in an encoded HELO name.
local function received(task, postfix, n)
  local line = ((task:get_header_full("Received") or {})[n] or {}).value or ""
  local helo, client, comments = line:match("^from (%S+) (%b())(.-)%sby%s")
  if not helo then
    local uid = line:match("^by %S+ %([^()]*, from userid (%d+)%)")
    if uid and uid == postfix then -- it was requeued when this server became the manager
      return received(task, postfix, n + 1)
    end
    return { uid = uid, line = line }
  end
  local host, ip = client:match("^%((%S+) %[(%S-)%]")
  return { helo = helo, host = host, ip = ip and ip:gsub("^IPv6:", ""), login = comments:match("%(Authenticated sender: (%S+)%)"),
    line = line, position = n }
end

-- origin returns who has sent a message: a login, a uid, or the ip of a stranger whom a node has served. Anyone can write
-- a Received line, so the login or uid in one counts only if the client is known to be one of the cluster's Postfixes.
local function origin(task, d)
  local user = task:get_user()
  if user and user ~= "node" then
    return { login = user, connected = true }
  end
  local ip = tostring(task:get_from_ip() or "")
  local server = d.server[ip] or ip:match("^127%.") and d.server["127.*"]
  if not server then
    return {}
  end
  local first = received(task, server == "local" and d.option.postfix, 1)
  if server == "local" or user or tostring(task:get_request_header("TLS-Cert-Issuer") or "") == d.option.issuer then
    return first
  end
  return { helo = first.helo, host = first.host, ip = first.ip, position = first.position, unproven = true }
end

-- take counts recipients for a site or an account, and returns false if they exceed its limit. Several processes count,
-- so each count is a file with four numbers, which iwx reads too: when the hour began, the recipients since then, and
-- when the limit was first and last exceeded.
local function take(id, limit, recipients)
  local path, now = counts .. "/" .. id, os.time()
  assert(io.open(path, "a")):close()
  local lock = util.lock_file(path)
  local file = assert(io.open(path, "r+"))
  local began, count, since, last = file:read("*a"):match("(%d+) (%-?%d+) (%d+) (%d+)")
  began, count, since, last = tonumber(began or 0), tonumber(count or 0), tonumber(since or 0), tonumber(last or 0)
  if now < began or now >= began + hour then
    began, count = now, 0
  end
  local fits = count + recipients <= limit or count == 0 and recipients <= batch -- a lower limit stops no message for ever
  if fits then
    count = count + recipients
  else
    if now < last or now >= last + hour then
      since = now
    end
    last = now
  end
  file:seek("set")
  file:write(("%-50s\n"):format(table.concat({ began, count, since, last }, " "))) -- as long as what it replaces
  file:close()
  util.unlock_file(lock)
  return fits
end

-- over_limit counts a message, and returns the reason if it exceeds a limit.
local function over_limit(task, id, name, limit)
  if tonumber(limit) == 0 then
    return
  end
  local done, fits = pcall(take, id, tonumber(limit), #(task:get_recipients("smtp") or {}))
  if not done then
    log.errx(task, "the mail of %s is not limited: %s", name, fits)
  elseif not fits then
    return name .. " has reached its limit of " .. limit .. " recipients an hour"
  end
end

local function order(task, what, reason)
  task:set_milter_reply({ add_headers = { ["X-Iwx-" .. what] = { value = reason, order = 1 } } })
end

-- record_owner leaves the verdict from which the queue and the log know whose a message is; see origin.go. It goes above
-- Postfix's Received line, where no sender can write.
local function record_owner(task, owner, redirected)
  local verdict = redirected and owner or "sent:" .. owner
  task:set_milter_reply({ add_headers = { ["X-Iwx-By"] = { value = verdict, order = 0 } } })
end

-- strip removes the header lines with these names that the message came with.
local function strip(task, ...)
  for _, name in ipairs({ ... }) do
    if task:has_header(name) then
      task:set_milter_reply({ remove_headers = { [name] = 0 } })
    end
  end
end

local function marked_as_spam(task)
  return (task:get_header("X-Spam") or ""):lower():find("^yes") ~= nil
end

local function is_second_pass(task)
  local name = task:get_request_header("MTA-Tag") or task:get_request_header("MTA-Name") -- Versions of rspamd differ.
  return tostring(name or "") == "iwx-second"
end

-- skip_checks is for a message that was checked when it entered the cluster.
local function skip_checks(task)
  task:set_settings({ symbols_enabled = { "DKIM_SIGNED" }, symbols_disabled = { "MILTER_HEADERS" } }) -- That removes X-Spam.
end

local function mac(d, text)
  return hash.create_specific_keyed(d.option.secret, "sha1", text)
end

-- key returns the closest domain with a DKIM key that is name or contains it.
local function key(d, name)
  while name and not d.key[name] do
    name = name:match("^[^.]*%.(.*)")
  end
  return name
end

local long_line = regexp.create("/^(?:[^\\r\\n]{999}|\\.[^\\r\\n]{997})/mr")

-- sign has a message signed with the key of a domain. Postfix will fold long lines, so a message with any gets a voucher
-- for the second pass instead.
local function sign(task, domain)
  if not domain then
    return
  end
  task:get_mempool():set_variable("iwx_authentic", "yes")
  if long_line:match(task:get_content(), true) then
    order(task, "Sign", domain .. " " .. mac(directory(), domain .. " " .. (task:get_queue_id() or "")):hex())
  else
    task:get_mempool():set_variable("iwx_sign", domain)
  end
end

-- redeem signs a message whose voucher was issued for the queue ID of its first pass.
local function redeem(task, d)
  local domain, proof = (task:get_header("X-Iwx-Sign") or ""):match("^(%S+)%s+(%x+)$")
  for _, line in ipairs(domain and task:get_header_full("Received") or {}) do
    local id = line.value:match("%sid (%w+)")
    if id then
      if mac(d, domain .. " " .. id):hex() == proof then
        task:get_mempool():set_variable("iwx_sign", domain)
      end
      return
    end
  end
end

-- iwx_signature is the sign_condition of dkim_signing.
function iwx_signature(task)
  local domain = task:get_mempool():get_variable("iwx_sign")
  return domain and { domain = domain, selector = directory().option.selector, key = directory().key[domain] }
end

-- author returns the From address and its domain, if the message has exactly one.
local function author(task)
  local from = task:get_from("mime") or {}
  if #from == 1 and #(task:get_header_full("From") or {}) == 1 then
    return mailbox(from[1])
  end
end

-- owners returns the logins that may send as an address, between commas.
local function owners(d, address, domain)
  return "," .. (d.address[address] or d.address["@" .. domain] or "") .. ","
end

local function owns(d, login, address, domain)
  return address and owners(d, address, domain):find("," .. login .. ",", 1, true)
end

-- foreign returns a From address that belongs to another of the cluster's domains than the login's, and is not the login's.
local function foreign(task, d, login)
  for _, header in ipairs(task:get_header_full("From") or {}) do
    for _, from in ipairs(util.parse_mail_address(header.value, task:get_mempool()) or {}) do
      local address, domain = mailbox(from)
      if address and d.key[domain] and domain ~= login:match("@(.*)") and not owns(d, login, address, domain) then
        return address
      end
    end
  end
end

-- hold_unless_released holds the mail of a sender that is suspended or deleted, unless the administrator has released this
-- message already; see permit.go.
local function hold_unless_released(task, sender, reason)
  local receipt = hash.create_specific("sha256", ((sender.line or ""):gsub("[^0-9A-Za-z]", ""))):hex()
  local _, permit = util.stat(permits .. "/" .. receipt)
  if not permit then
    order(task, "Hold", reason)
  end
end

-- admit holds the mail of an account that is suspended or over its limit.
local function admit(task, d, login)
  local limit, state = (d.account[login] or ""):match("(%d+) (%S+)")
  if state == "suspended" then
    return order(task, "Hold", login .. " is suspended")
  end
  local reason = limit and over_limit(task, login, login, limit)
  if reason and state ~= "alert" then
    order(task, "Hold", reason)
  end
end

local function from_account(task, d, sender)
  local name = sender.login:lower()
  local login = d.former[name] or name -- The account may have been renamed while the message was on a node.
  task:set_user(login)
  record_owner(task, login)
  local other = foreign(task, d, login) and foreign(task, d, name)
  if other then
    -- A node has accepted the message already, and could not return it to the null sender.
    local returnable = sender.connected or mailbox((task:get_from("smtp") or {})[1])
    return order(task, returnable and "Refuse" or "Hold", login .. " may not send as " .. other:gsub("[^!-~]", "?"))
  end
  if not sender.connected and login:find("@") and not d.address[login] then -- It has waited on a node.
    return hold_unless_released(task, sender, login .. " has been deleted")
  end
  local address, domain = author(task)
  if owns(d, login, address, domain) then
    sign(task, key(d, domain))
  end
  admit(task, d, login)
end

-- repeated reports whether it has been called with the same words within so many seconds. It keeps an empty file for each.
local swept = 0
local function repeated(seconds, ...)
  local function age(path)
    local _, stat = util.stat(path)
    return stat and os.time() - stat.mtime or math.huge
  end
  if math.abs(os.time() - swept) > 24 * hour then
    swept = os.time()
    for _, path in ipairs(util.glob(sent .. "/*")) do
      if age(path) > week then
        os.remove(path)
      end
    end
  end
  local path = sent .. "/" .. hash.create(table.concat({ ... }, "\n")):hex():sub(1, 40)
  if math.abs(age(path)) < seconds then
    return true
  end
  local file = io.open(path, "w")
  if file then
    file:close()
  end
end

local unattended = regexp.create("/" .. no_reply .. "/i")

local function is_reply(task)
  return (task:get_header("Auto-Submitted") or ""):find("^auto%-replied")
end

-- sent_before reports whether Sieve repeats a redirect or a reply. Dovecot forgets what a script has sent whenever it
-- cannot store the message, as in a full mailbox, and runs the script again at each retry.
local function sent_before(task, login, recipient, redirected)
  if redirected then
    -- The first queue ID below Dovecot's line identifies the message. The line that names a local sender has none.
    local below
    for _, line in ipairs(task:get_header_full("Received") or {}) do
      if below and line.value:find("%sid%s") then
        return repeated(week, login, recipient, redirected:lower(), line.value)
      end
      below = below or line.value:find("%swith LMTP%s")
    end
  elseif is_reply(task) then
    local answered = task:get_header("In-Reply-To")
    return answered and repeated(week, login, recipient, answered) or repeated(23 * hour, login, recipient, tostring(task:get_rawbody()))
  end
end

-- from_sieve handles redirects and automatic replies. Scripts choose the From address and can add headers, but Dovecot
-- names the account: in the line after its X-Sieve for a redirect, and otherwise in the envelope sender.
local function from_sieve(task, d)
  local redirected = tostring(task:get_raw_headers()):match("\nX%-Sieve: [^\n]*\n([^\n]*)")
  redirected = (redirected or ""):match("^X%-Sieve%-Redirected%-From: <?([^<>%s]+)")
  local sender, sender_domain = mailbox(redirected and { addr = redirected } or (task:get_from("smtp") or {})[1])
  local login = sender and owners(d, sender, sender_domain):match("^,([^,]+)")
  if not login then
    return
  end
  task:set_user(login)
  record_owner(task, login, redirected)
  skip_checks(task)
  local recipient = (task:get_recipients("smtp") or {})[1]
  if sent_before(task, login, recipient.addr, redirected) then
    return order(task, "Discard", login .. " has sent this before")
  end
  if not redirected and is_reply(task) and unattended:match(recipient.addr) then
    return order(task, "Discard", "nobody reads replies to this address")
  end
  local address, domain = author(task)
  if not redirected and owns(d, login, address, domain) then
    sign(task, key(d, domain))
  elseif redirected and not d.domain[recipient.domain:lower()] then
    order(task, "Redirect", login) -- It takes the route of forwarded mail.
  end
  if not (redirected and marked_as_spam(task)) then -- Spam does not leave, and must not use up the account's limit.
    admit(task, d, login)
  end
end

-- customer returns the user of the account that a domain belongs to, or nil if it is nobody's.
local function customer(d, name)
  local parent = name:match("^[^.]*%.(.*)")
  return d.owner[name] or parent and (d.owner["*." .. parent] or customer(d, parent))
end

-- from_site limits a site's mail, replaces an envelope sender that it may not use, and signs what it may send.
local function from_site(task, d, submitter)
  local uid = submitter.uid
  local site, limit, user, envelopes = d.site[uid]:match("(%S+) (%d+) (%S*)( .*)")
  local reason = not d.suspended[uid] and over_limit(task, uid, site, limit)
  if reason then
    return task:set_pre_result({ action = "soft reject", message = reason, module = "iwx" })
  end
  local function may_use(domain)
    return domain and (customer(d, domain) == user or d.grant[user .. "/" .. domain] or d.grant[user .. "/*"])
  end
  local function usable_key(name)
    local domain = key(d, name)
    return domain and (may_use(domain) or not customer(d, domain)) and domain
  end
  local sender, sender_domain = mailbox((task:get_from("smtp") or {})[1])
  local usual = sender and (envelopes .. " "):find(" " .. sender .. " ", 1, true) or not sender and is_reply(task)
  if not usual and not may_use(sender_domain) then
    task:set_milter_reply({ change_from = envelopes:match("%S+") })
  end
  if d.suspended[uid] then
    return hold_unless_released(task, submitter, site .. " is suspended")
  end
  local _, domain = author(task)
  if may_use(domain) then
    sign(task, usable_key(domain) or customer(d, domain) == user and usable_key(site))
  end
end

-- submitted returns the Unix time at which a program has submitted a message, or 0 if that is unknown.
local function submitted(sender)
  local date = sender.line:match(";%s*([^;(]-)%s*$") or sender.line:match(";%s*([^;(]-)%s*%([^;]*$")
  return date and util.parse_smtp_date(date) or 0
end

-- is_customer reports whether a UID is a customer's. That does not depend on whether a site has it now.
local function is_customer(d, uid)
  local first, last = d.option.uids:match("(%d+)-(%d+)")
  return d.site[uid] ~= nil or tonumber(uid) >= tonumber(first) and tonumber(uid) <= tonumber(last)
end

-- from_customer trusts a customer's UID only if the site that has it now had it when the message was submitted. Any other
-- mail is not signed, and loses its envelope sender, which might pass SPF for somebody else's domain.
local function from_customer(task, d, sender)
  local uid = sender.uid
  if d.site[uid] and (not d.since[uid] or submitted(sender) >= tonumber(d.since[uid])) then
    return from_site(task, d, sender)
  end
  if not d.former[uid] and math.abs(os.time() - submitted(sender)) < grace then
    return task:set_pre_result({ action = "soft reject", message = "no site has UID " .. uid .. " yet", module = "iwx" })
  end
  task:set_milter_reply({ change_from = "postmaster@" .. d.option.hostname })
  hold_unless_released(task, sender, d.former[uid] and "its site (UID " .. uid .. ") has been deleted" or "no site has UID " .. uid)
end

-- from_system handles root and the daemons, which may use any address.
local function from_system(task, d)
  local _, domain = author(task)
  local _, sender_domain = mailbox((task:get_from("smtp") or {})[1])
  if domain and (sender_domain == domain or not sender_domain) then
    sign(task, key(d, domain))
  end
end

-- from_stranger has the checks judge the client of a node or of an outside filter, instead of that server.
local function from_stranger(task, sender)
  local ip = rspamd_ip.from_string(sender.ip)
  if ip and ip:is_valid() then
    if sender.unproven then
      task:get_mempool():set_variable("iwx_unproven", "yes")
    end
    task:set_from_ip(ip)
    task:set_helo(sender.helo)
    task:set_hostname(sender.host == "unknown" and "[" .. sender.ip .. "]" or sender.host)
  end
end

-- within reports whether an IP address is in one of the networks of a list, which has spaces between them.
local function within(ip, networks)
  for address, bits in networks:gmatch("(%S+)/(%d+)") do
    local network = rspamd_ip.from_string(address)
    if network:get_version() == ip:get_version() and tostring(ip:apply_mask(tonumber(bits))) == tostring(network) then
      return true
    end
  end
  return false
end

-- is_filter reports whether the domains of all recipients trust an IP address as their outside filter's.
local function is_filter(task, d, ip)
  local recipients, checked = task:get_recipients("smtp") or {}, {}
  for _, recipient in ipairs(recipients) do
    local _, domain = mailbox(recipient)
    local networks = d.filter[domain or ""]
    if not networks or not checked[networks] and not within(ip, networks) then
      return false
    end
    checked[networks] = true
  end
  return #recipients > 0
end

-- No sender on the internet has one of these addresses, so a filter that names one describes a step within itself.
local internal = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 127.0.0.1/32 fc00::/7 fe80::/10 ::1/128"

-- client_in parses a Received line of another mail server, and returns nil if it has no client address. The client has
-- chosen its HELO name, which may look like an address, so the address is taken from the comments without that name:
--
--   from HELO (HOST [IP]) by     from HOST ([IP] helo=HELO) by     from [IP] (helo=HELO) by     from HELO (IP) by
local function client_in(line)
  local name, comments = line:match("^from%s+(%S+)(.-)%sby%s")
  if not name then
    return nil
  end
  local helo = comments:match("helo=([^%s)]+)") or comments:match("%([HE][EH]LO%s+([^%s)]+)")
  comments = comments:gsub("helo=%S+", ""):gsub("%([HE][EH]LO%s+%S+", "")
  local address = comments:match("%[([^%]]+)%]") or comments:match("%(([%x.:]+)%)") or name:match("^%[(.+)%]$")
  address = address and address:gsub("^[Ii][Pp][Vv]6:", "")
  if not address or not rspamd_ip.from_string(address):is_valid() then
    return nil
  end
  local host = comments:match("%(([%w._-]+)%s+%[") or name:match("^[%w._-]+$") or "unknown"
  return { ip = address, helo = helo or name, host = host }
end

-- before_filter returns the client that has given a message to the recipients' outside filter, or nil if it has not come
-- from that filter, or the filter names nobody. Each Received line is believed only if the filter has written it.
local function before_filter(task, d, sender)
  local ip = sender.ip and rspamd_ip.from_string(sender.ip) or task:get_from_ip()
  if not ip or not ip:is_valid() or not is_filter(task, d, ip) then
    return nil
  end
  local lines = task:get_header_full("Received") or {}
  for n = (sender.position or 0) + 1, #lines do
    if lines[n].value:lower():find("^from%s") then -- Other lines are about steps within one server.
      local client = client_in(lines[n].value)
      if not client then
        return nil
      end
      ip = rspamd_ip.from_string(client.ip)
      if not within(ip, internal) and not is_filter(task, d, ip) then
        client.unproven = sender.unproven
        return client
      end
    end
  end
end

-- identify finds out who has sent a message, and acts on that.
local function identify(task)
  local d = directory()
  if is_second_pass(task) then
    skip_checks(task)
    redeem(task, d)
    return
  end
  local sender = origin(task, d)
  if sender.login or sender.uid then
    task:get_mempool():set_variable("iwx_own", "yes")
  end
  if sender.login then
    from_account(task, d, sender)
  elseif sender.uid == d.option.sieve and task:has_header("X-Sieve") then
    from_sieve(task, d)
  elseif sender.uid then
    task:set_user("uid " .. sender.uid)
    record_owner(task, sender.uid)
    if is_customer(d, sender.uid) then
      from_customer(task, d, sender)
    else
      from_system(task, d)
    end
  else
    if sender.unproven then -- Any site on a node can connect from its address, and claim to pass on somebody's mail.
      record_owner(task, "")
    end
    sender = before_filter(task, d, sender) or sender
    if sender.ip then
      from_stranger(task, sender)
    end
  end
end

rspamd_config:register_symbol({
  name = "IWX_SENDER",
  type = "prefilter",
  priority = 20, -- before all checks of the client
  callback = identify,
})

-- These groups and rules judge how a message is put together, in order to guess what kind of program has sent it. For the
-- cluster's own senders that is known, so only the content counts.
local formatting = {}
for _, name in ipairs({ "headers", "Message ID", "subject", "excessqp", "excessb64", "mime", "body", "mua", "hfilter", "policies",
  "AUTOGEN_PHP_SPAMMY", "ENVFROM_SERVICE_ACCT", "FROM_SERVICE_ACCT", "FREEMAIL_REPLYTO_NEQ_FROM", "MID_RHS_WWW", "WWW_DOT_DOMAIN" }) do
  formatting[name] = true
end

rspamd_config:register_symbol({
  name = "IWX_OWN",
  type = "postfilter",
  callback = function(task)
    for _, rule in ipairs(task:get_mempool():get_variable("iwx_own") and task:get_symbols_all() or {}) do
      if rule.score > 0 and (formatting[rule.group] or formatting[rule.name]) then
        task:adjust_result(rule.name, 0)
      end
    end
  end,
})
