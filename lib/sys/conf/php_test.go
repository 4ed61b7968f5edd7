package conf

import "testing"

// TestSessions holds that a place for sessions that cannot work is refused.
func TestSessions(t *testing.T) {
	const redis = "[php]\nsessions = \"redis\"\n"
	tests := []struct{ name, text, want string }{
		{"redis", redis + "session_server = \"[2001:db8::5]:6379\"\nredis_login = \"/etc/iwx/redis\"\n", ""},
		{"a typo", "[php]\nsessions = \"reddis\"\n", `f:2: php.sessions: "reddis" is not files, redis, sticky or memcached`},
		{"no server", redis, "f:2: php.sessions: redis requires php.session_server"},
		{"no login", redis + "session_server = \"redis1:6379\"\n", "f:2: php.sessions: redis requires php.redis_login"},
		{"no port", redis + "session_server = \"redis1\"\n", `f:3: php.session_server: "redis1" is not a valid address and port, such as 192.0.2.5:6379`},
		{"other customers", "[php]\nsessions = \"memcached\"\nsession_server = \"192.0.2.5:11211\"\n",
			"f:2: php.sessions: memcached lets every site read the other sites' sessions; if all sites have the same owner, set php.one_owner = true"},
		{"no other customers", "[php]\nsessions = \"memcached\"\nsession_server = \"192.0.2.5:11211\"\none_owner = true\n", ""},
	}
	for _, tt := range tests {
		_, err := Parse("f", []byte(tt.text))
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || err.Error() != tt.want) {
			t.Errorf("%s: got\n%v\nwant\n%s", tt.name, err, tt.want)
		}
	}
}
