package site_test

import (
	"slices"
	"testing"

	"iwx/lib/site"
)

func TestSetPHP(t *testing.T) {
	s := &site.Site{}
	for _, step := range []struct {
		settings []string
		want     []string // nil for an error
	}{
		{[]string{"post_max_size=8M", "memory_limit=1G"}, []string{"memory_limit=1G", "post_max_size=8M"}},
		{[]string{"memory_limit=2G"}, []string{"memory_limit=2G", "post_max_size=8M"}},
		{[]string{"memory_limit="}, []string{"post_max_size=8M"}},
		{[]string{"upload_max_filesize=512K"}, []string{"post_max_size=8M", "upload_max_filesize=512K"}},
		{[]string{"upload_max_filesize="}, []string{"post_max_size=8M"}},
		{[]string{"date.timezone=Europe/Berlin", "disable_functions=exec,mail"}, []string{"date.timezone=Europe/Berlin", "disable_functions=exec,mail", "post_max_size=8M"}},
		{[]string{"memory_limit = 512M", `default_charset = "UTF-8"`}, []string{"date.timezone=Europe/Berlin", "default_charset=UTF-8", "disable_functions=exec,mail", "memory_limit=512M", "post_max_size=8M"}},
		{[]string{`memory_limit = ""`}, []string{"date.timezone=Europe/Berlin", "default_charset=UTF-8", "disable_functions=exec,mail", "post_max_size=8M"}},
		{[]string{"date.timezone='UTC'", "default_charset=Shift_JIS", "disable_functions=exec, dl,", "post_max_size=8m"}, []string{"date.timezone=UTC", "default_charset=Shift_JIS", "disable_functions=exec,dl", "post_max_size=8M"}},
		{[]string{"open_basedir=/"}, nil},
		{[]string{"open_basedir="}, nil},
		{[]string{"extension=/srv/x.so"}, nil},
		{[]string{"user_agent=a\nuser = root"}, nil},
		{[]string{"user_agent=$pool"}, nil},
		{[]string{"user_agent] x=1"}, nil},
		{[]string{"error_reporting=E_ALL &"}, nil},
		{[]string{"error_reporting=PHP_VERSION"}, nil},
		{[]string{"memory_limit"}, nil},
		{[]string{"memory_limit=512"}, nil},
		{[]string{"post_max_size=9M="}, nil},
		{[]string{"memory_limit=1G\nuser = root"}, nil},
		{[]string{"default_charset=${HOME}"}, nil},
		{[]string{"disable_functions=a]b"}, nil},
		{[]string{"max_execution_time=-1"}, nil},
	} {
		before := slices.Clone(s.PHPSettings)
		err := s.SetPHP(step.settings)
		if step.want == nil && (err == nil || !slices.Equal(s.PHPSettings, before)) || step.want != nil && (err != nil || !slices.Equal(s.PHPSettings, step.want)) {
			t.Errorf("%q: %q, %v", step.settings, s.PHPSettings, err)
		}
	}
	if size := s.MaxBody(); size != "8M" {
		t.Error(size)
	}
}

// TestMaxBody: requests can have what uploads need, unless post_max_size says something else.
func TestMaxBody(t *testing.T) {
	for _, test := range []struct {
		settings []string
		want     string
		limited  bool // uploads are, by post_max_size
	}{
		{nil, "64M", false},
		{[]string{"upload_max_filesize=2M"}, "64M", false},
		{[]string{"upload_max_filesize=64M"}, "65M", false},
		{[]string{"upload_max_filesize=2G"}, "2049M", false},
		{[]string{"post_max_size=100M", "upload_max_filesize=200M"}, "100M", true},
		{[]string{"post_max_size=300M", "upload_max_filesize=200M"}, "300M", false},
	} {
		s := &site.Site{Settings: site.Settings{PHPSettings: test.settings}}
		if size, why := s.MaxBody(), s.Uploads(); size != test.want || (why != "") != test.limited {
			t.Errorf("%q: %s, %q", test.settings, size, why)
		}
	}
}

// TestMaxWait: web servers wait longer only for sites that need it.
func TestMaxWait(t *testing.T) {
	for setting, want := range map[string]int{"": 300, "60": 300, "0": 3600, "900": 900, "999999999": 3600} {
		s := site.Site{Settings: site.Settings{PHPSettings: []string{"max_execution_time=" + setting}}}
		if got := s.MaxWait(); got != want {
			t.Errorf("max_execution_time=%s: %d, not %d", setting, got, want)
		}
	}
}
