
-- These rules follow policy.lua. They apply the allow and block lists, and handle the second pass, which each of its
-- messages takes once for every recipient.
local forward_domain = "forward.iwx.invalid"

-- why_spam returns the score of spam and the rules that have added most to it, or nil for any other message.
local function why_spam(task)
  local action = task:get_metric_action("default")
  if action ~= "add header" and action ~= "rewrite subject" then
    return marked_as_spam(task) and "it arrived marked as spam" or nil
  end
  local rules, main = task:get_symbols_all() or {}, {}
  table.sort(rules, function(a, b) return a.score > b.score or a.score == b.score and a.name < b.name end)
  for i = 1, math.min(#rules, 4) do
    main[i] = rules[i].score > 0 and ("%s=%.1f"):format(rules[i].name, rules[i].score) or nil
  end
  return ("spam score %.1f (%s)"):format(task:get_metric_score()[1], table.concat(main, " "))
end

-- signed_for reports whether the message has a valid signature of the organization that has this domain.
local function signed_for(task, domain)
  for _, option in ipairs(((task:get_symbol("R_DKIM_ALLOW") or {})[1] or {}).options or {}) do
    if util.get_tld(option:match("^[^:]*"):lower()) == util.get_tld(domain) then
      return true
    end
  end
end

-- identities returns the entries of a list that would match a message, the most specific first, and the set of those
-- that are proven.
local function identities(task)
  local pool, list, proven = task:get_mempool(), {}, {}
  local function add(entry, is_proven)
    if entry then
      table.insert(list, entry)
      proven[entry] = proven[entry] or is_proven
    end
  end
  local from, from_domain = author(task)
  local sender, sender_domain = mailbox((task:get_from("smtp") or {})[1])
  local client = not pool:get_variable("iwx_unproven")
  local spf = client and task:has_symbol("R_SPF_ALLOW") and sender_domain
  local authentic = from and (pool:get_variable("iwx_authentic") or signed_for(task, from_domain)
    or spf and util.get_tld(sender_domain) == util.get_tld(from_domain))
  add(from, authentic)
  add(sender, spf)
  add(tostring(task:get_from_ip() or ""), client)
  for _, name in ipairs({ { from_domain, authentic }, { sender_domain, spf } }) do
    local domain = name[1]
    while domain do
      add(domain:find(".", 1, true) and domain or "." .. domain, name[2])
      domain = domain:match("^[^.]*%.(.*)")
    end
  end
  return list, proven
end

-- verdicts follows the recipients through the aliases and forwards, and returns the verdict for each address on the way:
-- "allow OWNER", "block OWNER" or "none". An address inherits the verdict, unless its own list or its domain's has one.
local function verdicts(task, d)
  local entries, proven = identities(task)
  local function listed(owner)
    for _, entry in ipairs(entries) do
      local kind = d.list[owner .. "/" .. entry]
      if kind == "block" or kind == "allow" and proven[entry] then
        return kind .. " " .. owner
      end
    end
  end
  local found, rank = {}, { none = 1, block = 2, allow = 3 }
  local function visit(address, verdict)
    local domain = address:match("@(.*)")
    address = d.targets[address] and address or "@" .. domain
    if not d.targets[address] then
      return
    end
    verdict = listed(address) or listed(domain) or verdict
    if not found[address] or rank[verdict:match("%S+")] > rank[found[address]:match("%S+")] then
      found[address] = verdict
      for target in d.targets[address]:gmatch("%S+") do
        visit(target, verdict)
      end
    end
  end
  for _, recipient in ipairs(task:get_recipients("smtp") or {}) do
    visit(mailbox(recipient) or "@", "none")
  end
  return found
end

-- unmask removes a header from spam that Dovecot would heed instead of the one that it gets on delivery.
local function unmask(task)
  if (task:get_header("Auto-Submitted") or ""):lower() == "no" then
    strip(task, "Auto-Submitted")
  end
end

-- first_pass records the verdicts that change what happens to a message, which sends it on to the second pass.
local function first_pass(task, d)
  strip(task, "X-Iwx-Blocked", "X-Iwx-For", "X-Iwx-Hold", "X-Iwx-Inbox", "X-Iwx-List", "X-Iwx-Redirect", "X-Iwx-Sign", "X-Iwx-Spam")
  local spam, headers = why_spam(task), {}
  if spam then
    order(task, "Spam", spam)
  end
  for address, verdict in pairs(next(d.targets) and verdicts(task, d) or {}) do
    if verdict:find("^block") or spam and (verdict:find("^allow") or d.inbox[address]) then
      table.insert(headers, { value = address .. " " .. verdict, order = 1 })
    end
  end
  if #headers > 0 then
    task:set_milter_reply({ add_headers = { ["X-Iwx-For"] = headers } })
  elseif spam then
    unmask(task)
  end
end

-- srs returns the sender of a forward, as postsrsd would write it in another domain; that restores it in bounces.
local function srs(d, sender, domain)
  local user, host = sender:match("^(.*)@([^@]*)$")
  local function digest(...)
    return mac(d, table.concat({ ... }):lower()):base64():sub(1, 4)
  end
  local first, rest = user:match("^[Ss][Rr][Ss]1[=+-][^=]*=([^=]*)=(.*)")
  if user:find("^[Ss][Rr][Ss]0[=+-]") then
    first, rest = host, user:sub(5)
  end
  if first then
    user = table.concat({ "SRS1", digest(first, rest), first, rest }, "=")
  else
    local digits, day = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567", math.floor(os.time() / 86400)
    local high, low = math.floor(day / 32) % 32 + 1, day % 32 + 1
    local stamp = digits:sub(high, high) .. digits:sub(low, low)
    user = table.concat({ "SRS0", digest(stamp, host, user), stamp, host, user }, "=")
  end
  if user:find("[^%w.!#$%%&'*+/=?^_`{|}~-]") then
    user = '"' .. user:gsub('["\\]', "\\%0") .. '"'
  end
  return user .. "@" .. domain
end

-- second_pass applies the verdict for the one recipient. For a forward or a redirect, it stops spam and rewrites the sender.
local function second_pass(task, d)
  local address, domain = mailbox((task:get_recipients("smtp") or {})[1])
  local forwarder = task:get_header("X-Iwx-Redirect")
  if domain == forward_domain then
    address = address:match("^[^@]*"):gsub("^owner#", "owner-"):gsub("=", "@", 1)
    forwarder = address
  end
  local spam, verdict, owner = marked_as_spam(task), nil, nil
  for _, header in ipairs(task:get_header_full("X-Iwx-For") or {}) do
    if header.value:match("%S+") == address then
      verdict, owner = header.value:match("^%S+%s+(%S+)%s*(%S*)")
    end
  end
  strip(task, "X-Iwx-For", "X-Iwx-Redirect", "X-Iwx-Sign")
  if verdict == "allow" then
    spam = false
    strip(task, "X-Spam", "X-Iwx-Spam")
  end
  if verdict and verdict ~= "none" then
    order(task, "List", "the sender is on the " .. verdict .. " list of " .. owner)
  end
  if not forwarder then
    if spam then
      unmask(task)
    end
    if verdict == "block" then
      order(task, "Blocked", "yes")
    elseif spam and verdict == "none" then
      order(task, "Inbox", "yes")
    end
    return
  end
  if spam or verdict == "block" then
    if domain == forward_domain and d.account[forwarder] and not d.discards[forwarder] then
      return order(task, "Drop", "spam is not forwarded; the mailbox has a copy")
    end
    order(task, "Hold", "spam is not forwarded")
  end
  local sender = ((task:get_from("smtp") or {})[1] or {}).addr or ""
  domain = d.option.srs == "" and forwarder:match("@(.*)") or d.option.srs
  if domain and sender:find("@") and sender:lower():match("@([^@]*)$") ~= domain then
    task:set_milter_reply({ change_from = srs(d, sender, domain) })
  end
end

rspamd_config:register_symbol({
  name = "IWX_ROUTE",
  type = "idempotent", -- It runs last, when the result is known.
  flags = "empty,explicit_disable,ignore_passthrough",
  callback = function(task)
    if is_second_pass(task) then
      second_pass(task, directory())
    else
      first_pass(task, directory())
    end
  end,
})
