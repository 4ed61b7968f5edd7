-- This rule limits the mail of each site by the hour. Several processes of rspamd count, so the counts are in files, one
-- for each site. Its four numbers are read by iwx too: when the site's hour began, the recipients since then, and when
-- mail first and last had to wait.
local util = require "rspamd_util"
local log = require "rspamd_logger"
local hour = 3600 -- seconds
local batch = 50 -- recipients that Postfix sends at once: its default_destination_recipient_limit

-- sender returns the id of the user whose program has sent a message. Postfix on the user's server has written it into
-- the first line. Strangers can write such a line too, so it counts only in mail from the servers.
local function sender(task)
  local ip = task:get_from_ip()
  if task:get_user() == "node" or ip and ip:is_local() then -- see MasterCF
    local first = (task:get_header_full("Received") or {})[1]
    return first and first.decoded:match("^by [^ ]+ %([^()]*, from userid (%d+)%)")
  end
end

-- site returns the domain of the site that the user belongs to, and its limit.
local function site(id)
  local file = io.open(sites)
  if file then
    local text = file:read("*a")
    file:close()
    return ("\n" .. text):match("\n" .. id .. " ([^ ]+) (%d+)\n")
  end
end

-- take counts recipients, and returns false if they have to wait.
local function take(id, limit, recipients)
  local path, now = counts .. "/" .. id, os.time()
  local new = assert(io.open(path, "a"))
  new:close()
  local lock = util.lock_file(path)
  local file = assert(io.open(path, "r+"))
  local began, count, since, last = file:read("*a"):match("(%d+) (%d+) (%d+) (%d+)")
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

rspamd_config:register_symbol({
  name = "IWX_SITE_LIMIT",
  type = "prefilter",
  priority = 20, -- before external_relay, which replaces the address of the client
  callback = function(task)
    local id = sender(task)
    if not id then
      return
    end
    local domain, limit = site(id)
    if not domain then
      return
    end
    local done, fits = pcall(take, id, tonumber(limit), #(task:get_recipients("smtp") or {}))
    if not done then
      log.errx(task, "the mail of %s is not limited: %s", domain, fits)
    elseif not fits then
      task:set_pre_result({
        action = "soft reject",
        message = domain .. " has reached its limit of " .. limit .. " recipients an hour",
        module = "iwx",
      })
    end
  end,
})
