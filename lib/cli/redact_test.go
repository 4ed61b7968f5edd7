package cli

import (
	"io"
	"strings"
	"testing"
)

type publicVerb struct {
	Env       []string `sep:"none" secret:""`
	Hash      string   `secret:""`
	Sensitive bool
	Command   Argv `arg:"" passthrough:"partial"`
}

func (*publicVerb) Run(c *Context) error {
	return c.Printf("%s", strings.Join(c.PublicCommand()[2:], "|"))
}

func TestPublicCommand(t *testing.T) {
	type grammar struct {
		Do publicVerb `cmd:""`
	}
	for _, tt := range [][2]string{
		{"mkdir|-p|/a", "mkdir|-p|/a"},
		{"--env|A=x|--env=B=y=x|--env|C=|true", "--env|A=HIDDEN|--env=B=HIDDEN|--env|C=|true"},
		{"--hash=a=b|true", "--hash=HIDDEN|true"},
		{"--hash|a|--hash|b|true", "--hash|HIDDEN|--hash|HIDDEN|true"},
		{"--sensitive|--|echo|x", "--sensitive|echo"},
		{"--sensitive|--|echo x", "--sensitive"},
		{"git|clone|https://ann:x/@y@example.org/a?k=v", "git|clone|https://HIDDEN@example.org/a?HIDDEN"},
		{"wp|--user_pass=x y|--token|x|list", "wp|--user_pass=HIDDEN|--token|HIDDEN|list"},
		{"/usr/bin/mysql|-px|shop", "/usr/bin/mysql|-pHIDDEN|shop"},
		{"curl|-u|ann:x|-H|Authorization: Bearer x", "curl|-u|HIDDEN|-H|Authorization: HIDDEN"},
		{"sh|-c|cd /; mysql -uann -p'x y'", "sh|-c|cd /; mysql -uann -pHIDDEN"},
		{"mysql|-e|ALTER USER a IDENTIFIED BY 'x'", "mysql|-e|ALTER USER a IDENTIFIED BY HIDDEN"},
	} {
		var out strings.Builder
		Main(Tool{Name: "t", Grammar: func() any { return &grammar{} }}, strings.Split("do|"+tt[0], "|"), nil, &out, io.Discard)
		check(t, tt[0], out.String(), tt[1])
	}
}
