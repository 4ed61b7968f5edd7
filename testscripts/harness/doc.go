// Package harness runs the scripts in testscripts/tools: whole tools, as processes,
// each server in a root directory of its own on loopback addresses.
//
// The format is that of testscript (github.com/rogpeppe/go-internal). A script
// finds these variables:
//
//	$MGR, $MGR2        quorum IP and own address of the manager
//	$N1 $N2 $N3        addresses of three nodes
//	$M $W1 $W2 $W3     root directories: manager, nodes web1, web2, web3
//	$WAIT              how long to wait for an event, for --wait-timeout
//
// New sites get --htaccess limited. A script that empties $IWX_TEST_LIMITED gets the real default.
//
// It has these commands beside the tools and testscript's own:
//
//	exits CODE CMD...    run a command, and expect this exit code; output as with exec
//	settle [ROOT] [NODE[=STATE]...]  wait until the cluster has settled, see settle.go
//	wait-for CMD...      repeat a command until it succeeds; for events that settle does not cover
//	locked ROOT CMD...   run a command while the daemon there can neither apply its profile nor reload
//	start ROOT           start iwx-queued there, and wait until it runs
//	end ROOT             end it with SIGTERM, and wait for the end
//	signal SIG ROOT      send it a signal, and wait for the effect: HUP, STOP, CONT, TERM, KILL
//	cluster [NAME...]    set up and start the manager at $M and these nodes;
//	                     web1 gets $W1 and $N1, and so on; the first entry gets number 101
//	switch-over ROOT     promote the node there, rejoin the old manager as the standby, and set $IWX_ROOT; see roles.go
//	switch-over -as-is ROOT  the same for the present standby, which may be halted
//	fail-over ROOT       the same, but the manager is killed first; the cluster needs a second node
//	push-history SEED    run random pushes and joins on a cluster of web1; IWX_PUSH_SEED overrides the seed
//	push-history SEED roles  the same with changes of role and replaced nodes, on a cluster of web1 and web2
//	push-history SEED stale  a history with overlapping pushes and managers that are behind, on the same cluster
//	push-history SEED model  a history with edits on both sides, which is compared with a model, on the same cluster
//	account-history      run sequence with such changes, on a cluster of web1 and web2; IWX_SEQUENCE has more flags
//	record-readings FILE  write what all reading verbs say on the manager to a file; see package readings
//	same-readings FILE   wait until they say the same again, except for the permitted differences
//	unrecorded ROOT      change the state there to that of an earlier version, which recorded no changes
//	version [COMMIT]     use the tools of an earlier commit from here on, or this version's
//	                     again; [!commit:COMMIT] is true in a clone that lacks the commit
//	readdress ROOT IP    change the address of the server there, whose daemon must not run
//	age ROOT             leave the certificate there only a day; the daemon must not run either
//	stored ROOT FILE     put sites and mail addresses into the state alone, likewise; see cluster.go
//	forget ROOT          erase from the state what the retention period would; see cluster.go
//	balance ROOT         start iwx-lb daemon there, and wait until it runs; for the commands
//	                     end and signal, its name is ROOT/lb
//	balance-with ROOT...  balance with iwx's HAProxy or an exported one, as $ENGINE says; see engine.go
//	in-pool PORT SERVER  wait until that balancer counts a server as healthy
//	cache ROOT           start the page cache there likewise; its name is ROOT/cache
//	serve ADDR NAME      start a web server at ADDR that answers with NAME; ! serve ADDR ends it
//	serve ADDR NAME HOW  likewise, but with status 500 if HOW is error, and without an answer if it is hang
//	exec visit ADDR [N]  send N requests, and print how many each server answered
//	visits ADDR RATE     send this many requests a second
//	visited              end that, and fail if a request was lost
//	apache ROOT ADDR     start an apache2 with its files below ROOT, on ports 80 and 443
//	modules ROOT NAME...  load more modules into that apache2
//	nginx ROOT ADDR      start an nginx, on port 80
//	fpm ROOT VERSION     start a PHP-FPM
//	el ROOT...           have the servers there be of Enterprise Linux, before they are set up
//	httpd ROOT ADDR      start an apache2 as httpd there, with the files of its packages
//	mail ROOT ADDR       start a dovecot and a postfix
//	freshmail ROOT ADDRS  the same, for iwx-mail to configure
//	rspamd ROOT ADDR     start a rspamd with the configuration below ROOT; further arguments enable built-in modules
//	! rspamd ROOT        end the milter that accepts all mail there in its place, so that rspamd is down
//	formerimap ROOT ADDR SETTINGS  start an IMAP server to import from
//	mariadbd ROOT ADDR [OPTION...]  start an empty MariaDB
//	exec mariadb-data DIR  create the data directory for a MariaDB that the script starts itself
//	database-ip ADDR ROOT ADDR...  pass connections for MariaDB on to whichever of these servers is the manager
//	mysqld ROOT ADDR [OPTION...]  start an empty MySQL from $IWX_MYSQL, as a managed service; see mariadb.go
//	postsrsd ROOT ADDR   start a postsrsd likewise
//	authority ADDR MANAGER NODE [SETTING...]  start a certificate authority, see authority.go
//	internet ROOT ADDR [ZONE...]  start a resolver, a signed parent zone and a DNS provider, see internet.go
//	own-world ROOT ADDR  make the named at ROOT its server's resolver and a root server, so that all its zones are public
//	suggest-renewal ADDR SERVER DOMAIN  have it suggest to renew the certificate on SERVER
//	exec ask ADDR URL [WANT]  request a page from the server at ADDR, and print status and text
//	exec webcompare VERB ADDR HOST FILE  compare a site with a stock Apache; see its package
//	exec lbcompare VERB ARG...  compare a web server's answers with those through a virtual IP; see its package
//	exec cpmove [OPTION...] FILE  write a cPanel archive; -h lists the options
//	exec roundtrip SEED...  export, import and roll back generated accounts
//	exec sqlvalues VERB KIND SEED  print SQL for a database with all column types; see its package
//	exec sequence [FLAG...]  run random operations on accounts; see its package
//	exec mailmodel ARG...  send generated mail, and compare the result with a model; see its package
//	fill NODES           fill the state of a cluster of web1 and web2, see released.go
//	rows ROOT FILE       write the rows of a state to a file, and print the empty tables
//	exec downgrade ROOT  take a state back to schema 29, so that the next command migrates it again
//	exec damage-state ROOT  zero a page of a state that is seldom read; the daemon must not run
//	kept ROOT FILE [EXCEPTIONS]  fail unless a state still has these rows
//	columns FILE         fail unless commands begin with the columns in a file, see columns.go
//	record-columns COMMANDS FILE  write such a file for the commands in a file
//	norm [RE=TEXT...]    replace what differs between runs in the last output: ids, keys,
//	                     times, addresses, process ids, and text that matches RE
//	shown [-wait] PAGE COMMAND [ARG...]  run a command of a guide, and compare its output with the page; see shown.go
//
// A script begins with what it needs: [!root] skip, [!installed:PROGRAM] skip, [!commit:COMMIT] skip or
// [!authority] skip. These conditions hold only in the services tier (see package testenv), and so does [services],
// which is for scripts that merely take long. [ipv6] holds in both tiers, if the machine has the address ::1.
//
// A script must leave no process running. The harness ends what its commands have started, and the servers that
// leftovers.go lists. Any other process that is still there after $WAIT is killed, and fails the script.
//
// Golden outputs are compared with cmp after norm, and updated with
// go test ./testscripts/tools/AREA -update.
package harness
