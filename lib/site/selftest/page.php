<?php
// The self-test of iwx-queued(8); changes are overwritten. It answers with JSON.
if (!hash_equals((string) getenv('IWX_TOKEN'), (string) ($_SERVER['HTTP_X_IWX_TOKEN'] ?? '')) || !getenv('IWX_TOKEN')) {
	http_response_code(403);
	exit;
}
function answer($fields) { exit(json_encode($fields + ['answered' => true], JSON_PARTIAL_OUTPUT_ON_ERROR)); }
function fail($text, $excused = false) { answer(['error' => $text, 'excused' => $excused]); }
function failed($what) {
	$cause = preg_replace('/^.*(: |errno=\d+ )/', '', error_get_last()['message'] ?? 'unknown error');
	fail("$what: $cause", (bool) preg_match('/No space left|quota exceeded/', $cause));
}
$settings = json_decode((string) @file_get_contents(__DIR__ . '/settings.json'), true) ?: [];

switch ($_GET['step'] ?? '') {
case 'share': // The file is deleted at once, so that backups and the standby never see it.
	$name = __DIR__ . '/scratch/' . bin2hex(random_bytes(8));
	$file = @fopen($name, 'x') or failed('cannot create a file');
	$failure = !@flock($file, LOCK_EX | LOCK_NB) ? 'cannot lock a file' : (@fwrite($file, 'ok') !== 2 ? 'cannot write' : '');
	$failure = $failure ?: (!@fflush($file) || !@fclose($file) ? 'cannot write' : '');
	@unlink($name);
	$failure && failed($failure);
	break;
case 'database':
	$login = $settings['database'] ?? answer(['skipped' => true]);
	extension_loaded('mysqli') or fail('PHP lacks the extension mysqli');
	mysqli_report(MYSQLI_REPORT_OFF);
	$db = mysqli_init();
	// The forwarder behind localhost connects to the server's address, so one login tests both ways.
	$socket = $login['tls'] || !strpos((string) php_ini_scanned_files(), '/database.ini') ? '' : ini_get('mysqli.default_socket');
	$flags = $login['tls'] ? MYSQLI_CLIENT_SSL | MYSQLI_CLIENT_SSL_DONT_VERIFY_SERVER_CERT : 0;
	if (!@$db->real_connect($socket ? 'localhost' : $login['host'], $login['user'], $login['password'], '', (int) $login['port'], $socket, $flags)) {
		// These errors say that there are too many connections, or that the server cannot start another thread.
		fail("cannot log in: $db->connect_error", in_array($db->connect_errno, [1040, 1135, 1203, 1226]));
	}
	$db->close();
	break;
case 'sessions':
	$store = $settings['sessions'] ?? answer(['skipped' => true]);
	extension_loaded($store['handler']) or fail("PHP lacks the extension $store[handler]");
	$server = @stream_socket_client("tcp://$store[address]", $number, $cause) or fail("cannot connect to $store[address]: $cause");
	// Any reply will do, even a refusal.
	@fwrite($server, $store['handler'] === 'redis' ? "PING\r\n" : "version\r\n") && @fgets($server) or fail("$store[address] does not reply");
	break;
default:
	answer(['extensions' => array_map('strtolower', get_loaded_extensions()), 'steps' => array_keys($settings)]);
}
answer([]);
