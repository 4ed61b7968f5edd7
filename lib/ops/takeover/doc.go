// Package takeover makes a server the manager of an existing cluster, in one of three ways:
//
//   - a switchover: the manager answers, and hands over to the standby (Promote);
//   - a failover: the manager is lost, and the standby replaces it (Promote);
//   - a restore: any server becomes the manager from a backup (Restore).
//
// Next and nextRestore, in next.go, make all decisions. They are pure: they take the known facts, and return one
// action and its reason. Promote and Restore perform that action and ask again. They print and ask only through
// local.UI, so a daemon can run them too.
//
// # Phases
//
// A Phase is stored, so it survives a kill or a power cut. A new run repeats the actions of its phase from the
// top, which is safe. Nothing else carries over: a new run probes and fences the manager again, because it may
// have come back.
//
//	phase      failover        file           switchover      file
//
//	standby    probe           promote.go     probe           promote.go
//	           open backup     failover.go    check host      promote.go
//	           check host      promote.go     lock mirror     switchover.go
//	           fence           failover.go    copy most       switchover.go
//	           check quorum    failover.go    rehearse        rehearsal.go
//	           stop daemon     promote.go     check replica   replica.go
//	           update mail     mail.go        stop daemon     promote.go
//	           prepare         promote.go     stop manager    switchover.go
//	           install         promote.go     copy rest       switchover.go
//	                                          prepare         promote.go
//	                                          release         switchover.go
//	released   (never entered)                install         promote.go
//
//	installed  mount           share.go       the same from here on
//	           promote replica replica.go
//	           serve           serve.go
//	           take inventory  former.go
//	           await nodes     merge.go
//	           merge           merge.go
//	merged     finish          merge.go
//	done
//
// A manager whose MariaDB is dead or frozen can still hand over in a switchover. If its disk is read-only, or the takeover is
// automatic, it is fenced in a failover instead, after the actions await seal (automatic only) and compare in broken.go.
// If its test writes are overdue and it cannot answer those two, they apply the rules for a lost manager.
//
// Each action is a method of the same name. install.go has what install shares with a restore, and ownlog.go what prepare
// takes from this node's own state.
//
// Copy rest, install and serve also move the caches on the manager's loopback (caches.go). Serve first restarts the
// administrator's own PHP-FPM and Apache behind the filter for file locks.
//
// Mount also begins to promote the replica, so the action of that name only waits for the result.
//
// In the phase standby, this server is still a node, and after a failed switchover the manager serves again. Released
// is stored with the mirror (standby.State.Ended), and lapses if a manager answers the mirror again. The later phases
// are stored in the manager's state (state.Takeover); installed is written into it before one rename puts it in place.
// If a switchover is interrupted in the phase released, the next run finds no manager, and completes it with the
// actions of a failover, except fence, check quorum and update mail.
//
// For a manager that is shutting down, package maintenance starts the switchover with PromoteOptions.Until. Such a run
// refuses to become a failover before the phase released.
//
// A restore (restore.go) verifies the backup, installs it, and starts the services. It has the phases installed and done.
//
// # Around a takeover
//
// needs.go finds what a standby lacks. Rejoin makes the old manager the next standby, and place.go
// carries each server's place in the queue over to its new role. arm.go has the administrator's
// controls for automatic failover, and automatic.go runs one once package failover has decided on it.
//
// The old manager's side of a switchover is in package handover, and the protocol in lib/cluster/standby/switch.go. In the
// daemons, package mirror keeps the standby's copies up to date, and package sentry starts an automatic failover.
package takeover
