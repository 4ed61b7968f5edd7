package database

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"iwx/lib/sys/input"
)

// covers reports whether one GTID position has reached another in every replication domain.
func covers(position, other string) bool {
	lead := map[string]int64{}
	for sign, list := range map[int64]string{1: position, -1: other} {
		for _, gtid := range gtidPattern().FindAllStringSubmatch(list, -1) {
			sequence, _ := strconv.ParseInt(gtid[2], 10, 64)
			lead[gtid[1]] += sign * sequence
		}
	}
	for _, n := range lead {
		if n < 0 {
			return false
		}
	}
	return true
}

var gtidPattern = input.Pattern(`(\d+)-\d+-(\d+)`)

// isAhead reports whether the replica has received transactions that p lacks. status must be older than p.
func isAhead(p *Primary, status map[string]string) bool {
	return !covers(cmp.Or(p.Settings["gtid_current_pos"], p.Settings["gtid_binlog_pos"]), status["Gtid_IO_Pos"]) || strings.Contains(status["Last_IO_Error"], "not in the master's binlog")
}

// unapplied returns the file and offset of each transaction in the relay logs that a stopped replica has not applied,
// followed by their end.
// The position in status is not reliable, because MariaDB does not save it with each transaction.
func (s *Server) unapplied(ctx context.Context, status map[string]string) (places [][]string, err error) {
	own, err := s.settings(ctx)
	logs, _ := filepath.Glob(filepath.Join(filepath.Dir(own["relay_log_basename"]), strings.TrimRight(status["Relay_Log_File"], "0123456789")+"[0-9]*"))
	end := []string{status["Relay_Log_File"], status["Relay_Log_Pos"]}
	for _, log := range logs {
		rows, err := s.queryWithin(ctx, execLimit, "SHOW RELAYLOG EVENTS IN "+quoteText(filepath.Base(log)))
		info, statErr := os.Stat(log)
		if err = cmp.Or(err, statErr); err != nil {
			return nil, err
		}
		for _, row := range rows {
			if f := columns(row); f[2] == "Gtid" && !covers(own["gtid_slave_pos"], f[5]) {
				places = append(places, []string{filepath.Base(log), strings.Clone(f[1])})
			}
		}
		end = []string{info.Name(), fmt.Sprint(info.Size())}
	}
	return append(places, end), err
}

// isTorn reports whether the replica has stopped only because a crash has cut its last transaction short. It never
// acknowledged that one.
func (s *Server) isTorn(ctx context.Context, status map[string]string) bool {
	if status["Last_SQL_Errno"] != "1594" {
		return false
	}
	places, err := s.unapplied(ctx, status)
	return err == nil && len(places) <= 2
}
