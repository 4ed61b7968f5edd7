package site

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// PHPName is the name of root's directory in the directory of a site that contains PHPDirs.
const PHPName = "php-fpm"

// PHPDirs returns the names of the directories that PHP writes to. They belong to the user.
func PHPDirs() []string { return []string{"log", "sessions", "tmp"} }

// PHPDir returns the path of one of the PHPDirs.
func (s *Site) PHPDir(name string) string { return path.Join(s.Dir, PHPName, name) }

// PHPSocket returns the socket of the site's PHP as it appears in a Spec, "" if it runs no PHP. Servers with
// version 0.1 use this path; the others replace it, see unit.Units.VHost.
func (s *Site) PHPSocket() string {
	if s.PHP == "" {
		return ""
	}
	return "/run/php/iwx-" + s.User + "-" + s.PHP + ".sock"
}

// MaxBody returns the size of the largest request that the site's PHP accepts, "64M": post_max_size, or
// enough for upload_max_filesize.
func (s *Site) MaxBody() string {
	const usual, rest = 64 << 20, 1 << 20 // rest: the other fields of a form with a file
	post, upload := s.phpSetting("post_max_size"), s.phpSetting("upload_max_filesize")
	if post == "" && phpSize(upload) > usual-rest {
		return fmt.Sprintf("%dM", phpSize(upload)>>20+1)
	}
	return cmp.Or(post, "64M")
}

// MaxBodyBytes is MaxBody in bytes.
func (s *Site) MaxBodyBytes() int64 { return phpSize(s.MaxBody()) }

// MaxWait returns how many seconds the web server waits for an answer of the site's PHP: max_execution_time,
// but 300 to 3600. PHP does not count the time in which it waits for I/O, hence the minimum. A hanging
// program holds a connection, hence the maximum.
func (s *Site) MaxWait() int {
	const least, most = 300, 3600
	seconds, err := strconv.Atoi(s.phpSetting("max_execution_time"))
	if err == nil && seconds == 0 { // no limit
		return most
	}
	return min(max(seconds, least), most)
}

// Uploads returns a warning if post_max_size is smaller than upload_max_filesize, so that it limits uploads
// first. Otherwise it returns "".
func (s *Site) Uploads() string {
	post, upload := s.phpSetting("post_max_size"), s.phpSetting("upload_max_filesize")
	if post == "" || phpSize(upload) <= phpSize(post) {
		return ""
	}
	return fmt.Sprintf("%s cannot accept uploads of upload_max_filesize=%s: requests are limited by post_max_size=%s", s.Domain, upload, post)
}

// phpSetting returns the value that a setting of PHP was given, or "".
func (s *Site) phpSetting(name string) string {
	for _, setting := range s.PHPSettings {
		if value, is := strings.CutPrefix(setting, name+"="); is {
			return value
		}
	}
	return ""
}

// phpSize returns the bytes of a size as PHP writes it: "64M".
func phpSize(text string) int64 {
	digits := strings.TrimRight(text, "KMG")
	n, _ := strconv.ParseInt(digits, 10, 64)
	return n << map[string]int{"K": 10, "M": 20, "G": 30}[text[len(digits):]]
}

var phpVersion = input.Pattern(`^[0-9]{1,2}\.[0-9]{1,2}$`)

// CheckPHP fails if version is not one of PHP, such as 8.4.
func CheckPHP(version string) error {
	if !phpVersion().MatchString(version) {
		return fault.Hint(fault.New(fault.Usage, "invalid PHP version %.100q: expected a version such as 8.4", version), "to list the installed versions: ls %s", strings.Join(host.FamilyOf("").PHPFiles(), " "))
	}
	return nil
}

// phpSizes is the pattern of sizes.
const phpSizes = `[1-9][0-9]{0,8}[KMG]?`

const phpFlag = `(?i:on|off)`

// basicPHP has the patterns of the most common settings.
func basicPHP() map[string]string {
	const size, number, truth = phpSizes, `[0-9]{1,9}`, phpFlag
	return map[string]string{
		"memory_limit": size, "post_max_size": size, "upload_max_filesize": size,
		"max_execution_time": number, "max_input_time": number, "max_input_vars": number, "max_file_uploads": number, "output_buffering": number,
		"session.gc_maxlifetime": number, "session.cookie_lifetime": number,
		"pm.max_children": number, "opcache.memory_consumption": number, "opcache.interned_strings_buffer": number, "opcache.max_accelerated_files": number,
		"display_errors": truth, "short_open_tag": truth, "allow_url_fopen": truth,
		"date.timezone": `[A-Za-z0-9_+-]+(/[A-Za-z0-9_+-]+)*`, "default_charset": `[A-Za-z0-9-]+`, "disable_functions": `[a-z0-9_]+(,[a-z0-9_]+)*`,
	}
}

// PHPForm returns the pattern for the values of a setting that iwx checks itself, which includes all the system settings
// that a site may have. For any other it returns "": its value is text, and PHP must permit it per directory.
func PHPForm(name string) string {
	const level = `~?(-?[0-9]{1,10}|E_(ALL|STRICT|PARSE|RECOVERABLE_ERROR|(USER_)?(NOTICE|DEPRECATED)|(CORE_|COMPILE_|USER_)?(ERROR|WARNING)))`
	joined := func(term string) string { return term + `( *[&|^] *` + term + `)*` }
	return cmp.Or(map[string]string{
		"error_reporting": joined(`(` + level + `|~?\( *` + joined(level) + ` *\))`),
		"max_input_time":  `-1|[0-9]{1,9}`, "output_buffering": phpFlag + `|[0-9]{1,9}`, "apc.shm_size": `[1-9][0-9]{0,3}M|[1-9]G`,
		"apc.enable_cli": phpFlag, "opcache.enable_cli": phpFlag, "expose_php": phpFlag, "file_uploads": phpFlag,
		"default_charset": `[\w-]+`,
	}[name], basicPHP()[name])
}

func hasForm(value, form string) bool {
	return regexp.MustCompile(`^(?:` + form + `)$`).MatchString(value)
}

var (
	phpName    = input.Pattern(`^[A-Za-z][\w.]{0,99}$`)
	phpManaged = input.Pattern(`^(open_basedir|upload_tmp_dir|sys_temp_dir|sendmail_path|error_log|log_errors|(zend_)?extension|` +
		`opcache\.(validate_.*|revalidate_freq|restrict_api|file_cache|lockfile_path)|\w+\.default_socket|` +
		`session\.(save_.*|gc_probability|gc_divisor)|redis\.session\.lock.*|memcached\.sess_prefix)$`)

	// No quoting protects these: PHP-FPM replaces $pool, and each server replaces the mark for its root directory.
	phpUnquotable = input.Pattern(`[\pC\x{FFFD}]|\$pool|@IWX_ROOT@`)
)

func checkPHPName(name string) error {
	if !phpName().MatchString(name) {
		return fault.New(fault.Usage, "%.100q is not the name of a PHP setting", name)
	}
	if phpManaged().MatchString(name) {
		return fault.Hint(fault.New(fault.Usage, "PHP setting %q cannot be set for a site, because iwx manages it", name), "see SETTINGS in iwx-php(7)")
	}
	return nil
}

// checkPHPSetting fails unless setting is a NAME=VALUE that can be written to a pool. Only PHP can tell whether it exists.
func checkPHPSetting(setting string) error {
	const longest = 500
	name, value, _ := strings.Cut(setting, "=")
	switch form, err := PHPForm(name), checkPHPName(name); {
	case err != nil:
		return err
	case form == "" && (value == "" || len(value) > longest || phpUnquotable().MatchString(value)):
		return fault.New(fault.Usage, "PHP setting %s cannot be %.100q: expected 1 to %d bytes of printable text, without $pool", name, value, longest)
	case form == phpFlag && hasForm(value, `[01]|(?i:true|false|yes|no)`): // A file may have these, see PHPSetting.
	case form != "" && !hasForm(value, form):
		examples := []string{"Europe/Berlin", "UTF-8", "exec,system", "E_ALL & ~E_NOTICE", "512M", "300", "on"}
		fitting := slices.IndexFunc(examples, func(example string) bool { return hasForm(example, form) })
		return fault.New(fault.Usage, "PHP setting %s cannot be %.100q: expected a value such as %s=%s", name, value, name, examples[fitting])
	}
	bounds, bounded := map[string][2]int{
		"pm.max_children": {1, 1000}, "opcache.max_accelerated_files": {200, 1000000},
		"opcache.memory_consumption": {128, 4096}, "opcache.interned_strings_buffer": {1, 64}, // the first includes the second
	}[name]
	if n, _ := strconv.Atoi(value); bounded && (n < bounds[0] || n > bounds[1] || value[0] == '0') {
		return fault.New(fault.Usage, "PHP setting %s is out of range %d..%d", setting, bounds[0], bounds[1])
	}
	return nil
}

// PHPSetting returns a setting that people have copied from php.ini, memory_limit = "512M", as SetPHP stores
// it: memory_limit=512M. It checks nothing.
func PHPSetting(text string) string {
	name, value, assigned := strings.Cut(text, "=")
	if !assigned {
		return text
	}
	value = strings.TrimSpace(value)
	if last := len(value) - 1; last > 0 && value[0] == value[last] && strings.Contains(`"'`, value[:1]) {
		value = value[1:last]
	}
	switch name = strings.TrimSpace(name); {
	case PHPForm(name) != "" && hasForm(value, `[0-9]+[kmg]`):
		value = strings.ToUpper(value)
	case name == "disable_functions":
		value = cmp.Or(strings.Join(strings.Fields(strings.ReplaceAll(value, ",", " ")), ","), value)
	case PHPForm(name) == phpFlag:
		value = cmp.Or(map[string]string{"0": "off", "false": "off", "no": "off", "1": "on", "true": "on", "yes": "on"}[strings.ToLower(value)], value)
	}
	return name + "=" + value
}

// SetPHP changes settings of PHP, each NAME=VALUE. An empty value restores the default.
func (s *Site) SetPHP(settings []string) error {
	list := slices.Clone(s.PHPSettings)
	for _, setting := range settings {
		setting = PHPSetting(setting)
		name, value, assigned := strings.Cut(setting, "=")
		unset := assigned && value == "" && checkPHPName(name) == nil
		if err := checkPHPSetting(setting); err != nil && !unset {
			return err
		}
		// A size below 1 MiB without a unit probably lacks its M.
		if PHPForm(name) == phpSizes && !unset && strings.Trim(value, "0123456789") == "" && phpSize(value) < 1<<20 {
			return fault.New(fault.Usage, "PHP setting %[1]s is only %[2]s bytes; if you meant megabytes, use %[1]sM", setting, value)
		}
		list = slices.DeleteFunc(list, func(old string) bool { return strings.HasPrefix(old, name+"=") })
		if !unset {
			list = append(list, setting)
		}
	}
	slices.Sort(list)
	s.PHPSettings = list
	return nil
}
