// Package queuetool implements iwx-queue(8), which queues commands and files for the nodes, shows
// their results, and repairs halted queues.
//
// It changes only the state of its server; iwx-queued(8) does the rest. On a node it shows that node's
// part of the queue and changes nothing, apart from sync, install and unpack, which the queue itself runs there.
package queuetool

import (
	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/tool/view"
)

// Tool returns iwx-queue.
func Tool() cli.Tool {
	return cli.Tool{
		Name:     "iwx-queue",
		Summary:  "run commands on all servers of the cluster",
		Grammar:  func() any { return &grammar{} },
		Complete: view.Completer(complete),
		Examples: map[string]string{
			"run": `iwx-queue run --baseline -- apt-get -y install php-gd
				iwx-queue run --wait -- a2enmod rewrite`,
			"add": `iwx-queue add --baseline -- apt-get -y install php-gd
				iwx-queue add --node web2 --wait -- systemctl restart apache2
				iwx-queue add --output -- apt-get -y autoremove
				iwx-queue add --rolling 1 -- systemctl restart apache2
				iwx-queue add --stdin secret --sensitive -- chpasswd
				iwx-queue add - < commands`,
			"push": `iwx-queue push /etc/motd
				iwx-queue push --diff /etc/nginx
				iwx-queue push --check "apachectl configtest" --reload "systemctl reload apache2" /etc/apache2/conf-enabled/tls.conf
				iwx-queue push --if-changed --check "nginx -t" --reload "systemctl reload nginx" cert.pem key.pem
				iwx-queue push --delete /etc/cron.d
				iwx-queue push --all`,
			"tracked": `iwx-queue tracked
				iwx-queue tracked -H -o path`,
			"untrack": `iwx-queue untrack /etc/motd
				iwx-queue untrack --node web2 /etc/postfix/main.cf`,
			"undo": `iwx-queue undo --dry-run 42
				iwx-queue undo --wait 42`,
			"list": `iwx-queue list
				iwx-queue list --pending --node web2
				iwx-queue list -H -o entry,state,nodes`,
			"show": `iwx-queue show 42
				iwx-queue show 42 --output`,
			"status": `iwx-queue status
				iwx-queue status -H -o node,state,lag`,
			"history": `iwx-queue history --node web2 --failed --since 1d
				iwx-queue history --entry 42 --output`,
			"retry": `iwx-queue retry web2
				iwx-queue retry --all --wait`,
			"stop": `iwx-queue stop 42
				iwx-queue stop 42 --node web2`,
			"skip":   `iwx-queue skip web2 --reason "already installed by hand"`,
			"done":   `iwx-queue done web2 42`,
			"pause":  `iwx-queue pause web2`,
			"resume": `iwx-queue resume --all`,
			"cancel": `iwx-queue cancel 42 --reason "wrong package"`,
			"wait": `iwx-queue wait
				iwx-queue wait 42 --wait-timeout 5m`,
			"log": `iwx-queue log -n 10 --follow
				iwx-queue log -n 0 --json`,
			"recover": `iwx-queue recover --dry-run
				iwx-queue recover`,
			"catch-up": `iwx-queue catch-up --dry-run
				iwx-queue catch-up --skip 42`,
			"accept": `iwx-queue accept --dry-run
				iwx-queue accept web1`,
		},
	}
}

type grammar struct {
	Run     runVerb     `cmd:"" help:"Run a command here and, if it succeeds, queue it for the nodes."`
	Add     addVerb     `cmd:"" help:"Queue a command for the nodes."`
	Push    pushVerb    `cmd:"" help:"Copy files and directories to the nodes, as one change."`
	Tracked trackedVerb `cmd:"" journal:"no" help:"List the tracked paths, with their options, checks and reloads."`
	Untrack untrackVerb `cmd:"" help:"Stop tracking pushed files, and leave them on the nodes."`
	Undo    undoVerb    `cmd:"" group:"repair" help:"Revert a push on the nodes and in the baseline."`
	List    listVerb    `cmd:"" journal:"no" help:"List the entries in the queue."`
	Show    showVerb    `cmd:"" journal:"no" help:"Show an entry in detail."`
	Status  statusVerb  `cmd:"" journal:"no" help:"Show the state of the nodes' queues."`
	History historyVerb `cmd:"" journal:"no" help:"List attempts, newest first."`
	Retry   retryVerb   `cmd:"" group:"repair" help:"Retry a failed entry now."`
	Stop    stopVerb    `cmd:"" group:"repair" help:"Stop a running command."`
	Skip    skipVerb    `cmd:"" group:"repair" help:"Skip an entry on a node."`
	Done    doneVerb    `cmd:"" group:"repair" help:"Mark an entry as done on a node."`
	Pause   pauseVerb   `cmd:"" help:"Pause the queue on nodes."`
	Resume  resumeVerb  `cmd:"" help:"Resume the queue on paused nodes."`
	Release releaseVerb `cmd:"" group:"repair" help:"Queue a held command for the nodes."`
	Cancel  cancelVerb  `cmd:"" group:"repair" help:"Cancel an entry on all nodes that have not run it."`
	Wait    waitVerb    `cmd:"" group:"everyday" journal:"no" help:"Wait until the nodes have finished an entry."`
	Log     logVerb     `cmd:"" journal:"no" help:"Print the queue's log records."`
	Recover recoverVerb `cmd:"" group:"repair" help:"Recover lost entries from the nodes after a restore."`
	Accept  acceptVerb  `cmd:"" group:"repair" help:"Discard lost entries after a restore."`
	CatchUp catchUpVerb `cmd:"" group:"repair" help:"Run the entries that the manager missed before it took over."`
	Sync    syncVerb    `cmd:"" journal:"no" hidden:"" help:"Bring the tracked files up to date on a node (internal)."`
	Install installVerb `cmd:"" journal:"no" hidden:"" help:"Install a pushed file on a node (internal)."`
	Unpack  unpackVerb  `cmd:"" journal:"no" hidden:"" help:"Install the files of a push on a node (internal)."`
}

// ProvideServer opens this server, the manager, for verbs that take it, see cli.Tool.
func (*grammar) ProvideServer(c *cli.Context) (*local.Server, error) {
	return local.OpenManager(c, readOnly)
}

// anyServer is this server, manager or node, for verbs that only read.
type anyServer struct{ *local.Server }

// ProvideAnyServer opens it, see cli.Tool.
func (*grammar) ProvideAnyServer(c *cli.Context) (anyServer, error) {
	server, err := local.Open(c)
	return anyServer{server}, err
}
