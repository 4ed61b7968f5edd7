package database

import (
	"context"
	"strconv"

	"iwx/lib/local"
)

// Sizes returns the bytes of data and indexes in each of these databases, as the server estimates them. Without
// names, it does not connect.
func Sizes(ctx context.Context, here *local.Server, names []string) (map[string]int64, error) {
	if len(names) == 0 {
		return nil, nil
	}
	s, err := Open(ctx, here)
	if err != nil {
		return nil, err
	}
	// With one name in each query, the server opens only the tables of that database.
	statements := []string{shortLockWait + " /*!80003 , information_schema_stats_expiry = 0 */"} // MySQL would repeat its figures for a day.
	for _, name := range names {
		statements = append(statements, "SELECT "+QuoteText(name)+", COALESCE(SUM(data_length + index_length), 0) FROM information_schema.tables WHERE table_schema = "+QuoteText(name))
	}
	rows, err := s.QueryWithin(ctx, ExecLimit, statements...)
	sizes := map[string]int64{}
	for _, row := range rows {
		if f := Columns(row); len(f) == 2 {
			sizes[f[0]], _ = strconv.ParseInt(f[1], 10, 64)
		}
	}
	return sizes, err
}
