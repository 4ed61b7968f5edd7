
-- rspamd's workers open the classifier's SQLite files at the same moment, under a lock file that has races. A worker that
-- loses one would neither learn nor classify until it is restarted, so it tries again before it takes any work.

-- unopened returns the files of the classifier that this worker has not opened. SQLite maps the -shm file of each open database.
local function unopened(config)
  local bayes = config:get_all_opt("classifier") or {}
  bayes = bayes.bayes or bayes
  local file = bayes.backend == "sqlite3" and io.open("/proc/self/maps")
  if not file then
    return {}
  end
  local maps, paths = file:read("*a"), {}
  file:close()
  for _, database in pairs({ bayes.cache, (unpack or table.unpack)(bayes.statfile or {}) }) do
    if database.path and not maps:find(database.path:match("[^/]*$") .. "-shm", 1, true) then
      table.insert(paths, database.path)
    end
  end
  return paths
end

rspamd_config:add_on_load(function(config, _, worker)
  local controller = worker:get_name() == "controller"
  for _ = 1, 5 do
    local paths = (controller or worker:is_scanner()) and unopened(config) or {}
    if #paths == 0 then
      return
    end
    for _, path in ipairs(paths) do
      log.warnx(config, "opening %s again", path)
    end
    -- Workers that waited equally long would collide again.
    os.execute("sleep " .. (controller and 0.3 or 0.6 + worker:get_index() % 8 * 0.3))
    config:init_subsystem("stat")
  end
end)
