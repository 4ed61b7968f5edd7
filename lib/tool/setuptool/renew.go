package setuptool

import (
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
)

type renewVerb struct{}

// Run renews this server's certificate: the manager signs its own, a node asks the manager.
func (*renewVerb) Run(c *cli.Context) error {
	here, err := setup.OpenSetUp(c, local.At(c))
	if err != nil {
		return err
	}
	if err := here.Lock(); err != nil {
		return err
	}
	cert, err := here.Renew(c, c.Now, "")
	if err != nil {
		return err
	}
	here.Poke()
	c.Notef("renewed this server's certificate; it is valid until %s", cert.NotAfter.UTC().Format(time.RFC3339))
	return nil
}
