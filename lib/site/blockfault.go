package site

import "fmt"

// BlockFault describes a virtual host that behaves differently behind the balancer.
type BlockFault struct {
	Block  string `json:"block"` // its name and place: "example.org (/etc/nginx/conf.d/example.conf:1)"
	State  string `json:"state"`
	Detail string `json:"detail"`
	Change string `json:"change"` // what the administrator has to do
}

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

// AdmitsVisitors says what it means that visitors have the address of a proxy, such as "the manager".
func AdmitsVisitors(proxy string) string {
	return "rules by address that admit " + proxy + " now admit them"
}

// ChooseAddress says what visitors can do if a trusted proxy passes on their HTTPS connections without their addresses.
const ChooseAddress = "can choose any address with X-Forwarded-For"
