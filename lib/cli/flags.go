package cli

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"strconv"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/input"
)

// Yes is embedded by verbs that ask before they act. The other verbs that change something accept -y too, and ignore it.
type Yes struct {
	Yes bool `short:"y" help:"Do not ask for confirmation."`
}

// Except is embedded by verbs that select servers.
type Except struct {
	Exclude []string `short:"x" sep:"none" placeholder:"NODES" complete:"node" help:"Leave out these nodes."`
}

// Argv is the positional argument of verbs that take a command:
//
//	Command cli.Argv `arg:"" passthrough:"partial" complete:"command" help:"..."`
//
// With or without "--" in front, everything from the first word on belongs to
// the command, its flags included, and the bytes are kept as they are.
type Argv []string

// AfterApply drops the "--" that kong leaves in front.
func (a *Argv) AfterApply() error {
	if len(*a) > 0 && (*a)[0] == "--" {
		*a = (*a)[1:]
	}
	if len(*a) == 0 {
		return fmt.Errorf("missing command")
	}
	return nil
}

// decodeNumber is the kong mapper for integers. It accepts a decimal number between the tags "min" and
// "max", which default to 0 and the limit of the type. It replaces the mapper of kong, which reads 0x as
// hexadecimal and a leading 0 as octal.
func decodeNumber(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("number")
	if err != nil {
		return err
	}
	least, _ := strconv.ParseInt(ctx.Value.Tag.Get("min"), 10, 64)
	most, _ := strconv.ParseInt(ctx.Value.Tag.Get("max"), 10, 64)
	largest := map[reflect.Kind]int64{reflect.Uint16: math.MaxUint16, reflect.Uint32: math.MaxUint32}[target.Kind()]
	n, err := input.Number(token.String(), least, cmp.Or(most, largest, math.MaxInt))
	if err == nil {
		target.Set(reflect.ValueOf(n).Convert(target.Type()))
	}
	return err
}

// isEmpty reports whether a value is an empty text, a list without elements, or a list with an empty one.
func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.String:
		return v.Len() == 0
	case reflect.Slice:
		for i := range v.Len() {
			if isEmpty(v.Index(i)) {
				return true
			}
		}
		return v.Len() == 0
	}
	return false
}
