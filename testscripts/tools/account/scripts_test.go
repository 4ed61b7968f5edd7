package account_test

import (
	"testing"

	"iwx/testscripts/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestScripts(t *testing.T) { harness.Run(t) }
