package lbcompare

import (
	"regexp"
	"slices"
)

// difference is something that may differ behind a balancer.
type difference struct {
	manual string // what the section WHAT A BALANCER CHANGES in iwx-balancing(7) calls it
	reason string
	apply  func(answer) answer // removes the difference
}

// permitted returns all that may differ. Anything else is a fault.
func permitted() []difference {
	return []difference{
		{
			manual: "X-Forwarded-For",
			reason: "a proxy reports the client's address there",
			apply:  ignore(`^received x-forwarded-for:`),
		},
		{
			manual: "Keep-Alive",
			reason: "these headers describe one connection, and a proxy has two (RFC 9110 §7.6.1)",
			apply:  ignore(`^(header|received) (connection|keep-alive|transfer-encoding|expect):`),
		},
		{
			manual: "Date",
			reason: "the requests are sent one after the other",
			apply:  ignore(`^header date:`),
		},
		{
			manual: "502",
			reason: "a proxy that has read a request answers it, even if the server closes the connection",
			apply: func(a answer) answer {
				if slices.Contains(a, "status 502") {
					return answer{noAnswer}
				}
				return a
			},
		},
	}
}

// ignore returns a function that removes the lines that match a regular expression.
func ignore(pattern string) func(answer) answer {
	return func(a answer) answer { return slices.DeleteFunc(a, regexp.MustCompile(pattern).MatchString) }
}
