package site

import "fmt"

// BlockFault describes a virtual host that the balancer's visitors cannot reach.
type BlockFault struct {
	Block  string `json:"block"` // its name and place: "example.org (/etc/nginx/conf.d/example.conf:1)"
	State  string `json:"state"`
	Detail string `json:"detail"`
	Change string `json:"change"` // what the administrator has to do
}

// ReviewService is the service of a server's channel that takes the addresses at which visitors arrive, and answers with
// its BlockFaults.
const ReviewService = "virtual-hosts"

// MaxBlockFaults is the number of faults that a server reports.
const MaxBlockFaults = 20

// LimitBlockFaults returns at most MaxBlockFaults. If there are more, the last one counts the rest.
func LimitBlockFaults(list []BlockFault) []BlockFault {
	if len(list) <= MaxBlockFaults {
		return list
	}
	const shown = MaxBlockFaults - 1
	rest := BlockFault{Block: "and others", State: fmt.Sprintf("%d more faults", len(list)-shown), Change: "correct the others to see them"}
	return append(list[:shown:shown], rest)
}
