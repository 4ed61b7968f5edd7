package appurl

import (
	"strings"
	"testing"
)

func TestServiceIn(t *testing.T) {
	for file, want := range map[string]string{
		".env QUEUE_CONNECTION=redis":                                               "redis",
		".env A=1\r\nCACHE_STORE=\"memcached\"\r\n":                                 "memcached",
		".env REDIS_HOST=127.0.0.1\nQUEUE_CONNECTION=database\n# CACHE_STORE=redis": "",
		".env.example QUEUE_CONNECTION=redis":                                       "",
		".env.local MESSENGER_TRANSPORT_DSN=amqp://localhost":                       "amqp",
		"bootstrap/cache/config.php 'default' => 'sqs',":                            "sqs",
		"config/queue.php 'driver' => 'redis',":                                     "",
		"configuration.php \tpublic $cache_handler = 'redis';":                      "redis",
		"settings.php $settings['cache']['default'] = 'cache.backend.redis';":       "redis",
		`config/config.php 'memcache.locking' => '\\OC\\Memcache\\Redis',`:          "redis",
		"LocalSettings.php $wgMainCacheType = CACHE_MEMCACHED;":                     "memcached",
		"cart.php $r->connect('localhost', 6379);":                                  "redis",
	} {
		name, text, _ := strings.Cut(file, " ")
		if got := serviceIn("home/"+name, []byte(text)); got != want {
			t.Errorf("%q: got %q, want %q", file, got, want)
		}
	}
}

func TestCopiesAtOneDomainShareNoKeys(t *testing.T) {
	config := []byte("<?php\n$table_prefix = 'wp_';\n")
	first, second := WithOwnKeys(config, "copy.example"), WithOwnKeys(config, "copy.example")
	if string(first) == string(second) {
		t.Errorf("both copies have the settings %q", first)
	}
}

func TestKeyPrefixIsReplaced(t *testing.T) {
	const config = "<?php\ndefine('WP_REDIS_PREFIX', 'shop');\nrequire_once ABSPATH . 'wp-settings.php';\n"
	first := WithOwnKeys([]byte(config), "a.example")
	second := string(WithOwnKeys(first, "b.example"))
	if strings.Contains(second, "a.example") || strings.Count(second, "'b.example-") != 2 || !strings.Contains(second, ":' . 'shop');") {
		t.Errorf("the second copy has:\n%s", second)
	}
}
