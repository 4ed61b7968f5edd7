package users

import (
	"context"
	"encoding/hex"
	"slices"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// allUsers is the position from which the secrets of an order are the hashes of all users, page by page.
const allUsers = 1

// hashesOf returns the password hashes that this server has for the users in records, if they match their digests.
func hashesOf(root string, key queue.DigestKey, records []shareduser.Record) ([][]byte, error) {
	files, err := shareduser.Read(root)
	if err != nil {
		return nil, err
	}
	var hashes [][]byte
	for _, record := range records {
		if hash := files.Hash(record.Name); shareduser.Digest(key, hash) == record.Password {
			hashes = append(hashes, []byte(hash))
		}
	}
	return hashes, nil
}

// HashesFor returns the manager's answer to a node that asks for the secrets of an order, and the next position, if any.
func HashesFor(ctx context.Context, server *local.Server, order *shareduser.Order, from int) (hashes [][]byte, next int, err error) {
	key, err := digestKey(server)
	if err != nil {
		return nil, 0, err
	}
	if from < allUsers {
		hashes, err = hashesOf(server.Root, key, order.Records)
		return hashes, 0, err
	}
	if _, err := server.Store.FoldUserOrders(ctx, state.WholeLog); err != nil {
		return nil, 0, err
	}
	rows, err := server.Store.SharedUsers(ctx)
	if err != nil {
		return nil, 0, err
	}
	rows = rows[min((from-allUsers)*recordsPerOrder, len(rows)):]
	if len(rows) > recordsPerOrder {
		rows, next = rows[:recordsPerOrder], from+1
	}
	hashes, err = hashesOf(server.Root, key, recordsOf(rows))
	return hashes, next, err
}

func recordsOf(rows []shareduser.Row) []shareduser.Record {
	return lists.Map(rows, func(row shareduser.Row) shareduser.Record { return row.Record })
}

// passwords holds password hashes by their digests.
type passwords struct{ local.Secrets }

func (p *passwords) hash(record *shareduser.Record) (string, bool) {
	digest, _ := hex.DecodeString(record.Password) // No hash has an invalid one.
	hash, found := p.Get(digest)
	return string(hash), found
}

// missing returns the rows that have a password whose hash is not known yet.
func (p *passwords) missing(rows []shareduser.Row) []shareduser.Row {
	return lists.Filter(rows, func(row shareduser.Row) bool {
		_, found := p.hash(&row.Record)
		return !found && row.Password != ""
	})
}

// fetchPasswords gets the passwords of the rows that this node does not have already.
func fetchPasswords(ctx context.Context, server *local.Server, rows []shareduser.Row) (*passwords, error) {
	found := &passwords{}
	rows = found.missing(rows)
	if len(rows) == 0 {
		return found, nil
	}

	// The first answer has the key, by which the node's own hashes can spare it the other requests.
	first := rows[0].Seq
	if err := found.Fetch(ctx, server, first, 0); err != nil {
		return nil, err
	}
	rows = found.missing(rows)
	if len(rows) == 0 {
		return found, nil
	}
	own, err := hashesOf(server.Root, found.Key, recordsOf(rows))
	if err != nil {
		return nil, err
	}
	found.Add(own)
	if len(found.missing(rows)) > 1 {
		if err := found.Fetch(ctx, server, first, allUsers); err != nil {
			return nil, err
		}
	}

	// A manager of 0.2.3587 only answers with the hashes of one entry.
	fetched := []uint64{first}
	for _, row := range found.missing(rows) {
		if slices.Contains(fetched, row.Seq) {
			continue
		}
		fetched = append(fetched, row.Seq)
		if err := found.Fetch(ctx, server, row.Seq, 0); err != nil {
			return nil, err
		}
	}
	return found, nil
}
