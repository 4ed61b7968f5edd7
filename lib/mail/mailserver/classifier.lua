
-- rspamd's workers open the classifier's SQLite files at the same moment, under a lock file that has races. A worker that
-- loses one would neither learn nor classify until it is restarted, so it tries again before it takes any work.

-- unopened returns a file of the classifier that this worker has not opened. SQLite maps the -shm file of each open database.
local function unopened(config)
  local bayes = config:get_all_opt("classifier") or {}
  bayes = bayes.bayes or bayes
  local file = bayes.backend == "sqlite3" and io.open("/proc/self/maps")
  if not file then
    return nil
  end
  local maps = file:read("*a")
  file:close()
  for _, database in pairs({ bayes.cache, (unpack or table.unpack)(bayes.statfile or {}) }) do
    if database.path and not maps:find(database.path:match("[^/]*$") .. "-shm", 1, true) then
      return database.path
    end
  end
end

rspamd_config:add_on_load(function(config, _, worker)
  for _ = 1, 3 do
    local path = (worker:is_scanner() or worker:get_name() == "controller") and unopened(config)
    if not path then
      return
    end
    log.warnx(config, "opening %s again", path)
    os.execute("sleep 0.5")
    config:init_subsystem("stat")
  end
end)
