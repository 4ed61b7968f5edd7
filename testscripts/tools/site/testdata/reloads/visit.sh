# usage: sh -e visit.sh ADDRESS PIDFILE CHANGES SECONDS
# Creates the sites of visitors.js on the manager below $IWX_ROOT, and runs it.
here=$(dirname $0)
for name in other edited app slow; do
	iwx-site add $name.example
	install -m 644 /dev/null $IWX_ROOT/srv/iwx/home/$name/public_html/index.html
done >&2
for name in app slow; do
	install -m 644 $here/server.js $IWX_ROOT/srv/iwx/home/$name/public_html
	iwx-site program set $name.example web --web --wait -- node server.js
done >&2
iwx-cluster-setup profile >&2
curl -fs --retry 60 --retry-delay 1 --retry-all-errors -H Host:app.example http://$1/ >/dev/null
node $here/visitors.js "$@"
