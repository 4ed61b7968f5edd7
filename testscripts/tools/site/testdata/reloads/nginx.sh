# usage: unshare --net sh -e nginx.sh CHANGES SECONDS
# Runs visit.sh with nginx and the daemon of the manager below $IWX_ROOT. nginx listens on all addresses, so both need a
# network namespace.
ip link set lo up
mkdir -p $IWX_ROOT/srv/iwx $IWX_ROOT/run $IWX_ROOT/var/log/nginx $IWX_ROOT/var/lib/nginx $IWX_ROOT/etc/nginx/conf.d
cat >$IWX_ROOT/etc/nginx/nginx.conf <<END
pid $IWX_ROOT/run/nginx.pid;
error_log $IWX_ROOT/var/log/nginx/error.log;
user www-data;
worker_processes 2;
events { worker_connections 768; } # as on Debian
http {
	access_log off;
	client_body_temp_path $IWX_ROOT/var/lib/nginx/body;
	include $IWX_ROOT/etc/nginx/conf.d/*.conf;
}
END
nginx -c $IWX_ROOT/etc/nginx/nginx.conf
iwx-queued --root $IWX_ROOT >$IWX_ROOT/queued.log 2>&1 &
trap "kill $! $(cat $IWX_ROOT/run/nginx.pid); wait" EXIT
sh -e $(dirname $0)/visit.sh 127.0.0.1 $IWX_ROOT/run/nginx.pid "$@"
