package failover

import (
	"strings"
	"testing"
)

func TestFenceTestMustNotSwitchPower(t *testing.T) {
	for command, action := range map[string]string{
		`fence_ipmilan -a $IWX_TARGET`:                           "reboot",
		"/usr/sbin/fence_ipmilan \\\n --ip=$IWX_TARGET":          "reboot",
		`fence_apc -n $IWX_TARGET --action="off"`:                "off",
		`fence_apc -n $IWX_TARGET -oreboot`:                      "reboot",
		`echo ip=$IWX_TARGET | fence_ipmilan`:                    "reboot",
		`ssh -o BatchMode=yes pdu fence_apc -n $IWX_TARGET`:      "reboot",
		`ipmitool -H $IWX_TARGET chassis power cycle`:            "cycle",
		`fence_ipmilan -a $IWX_TARGET -o 'status'`:               "",
		`fence_apc --action monitor --plug $IWX_TARGET`:          "",
		`printf "ip=$IWX_TARGET\naction=status" | fence_ipmilan`: "",
		`ipmitool -H $IWX_TARGET power status | grep "power on"`: "",
		`test -n $IWX_TARGET && /root/fence_check $IWX_TARGET`:   "",
	} {
		err := (&Fence{Off: "off $IWX_TARGET", Test: command}).Check()
		if (err == nil) != (action == "") || err != nil && !strings.Contains(err.Error(), `"`+action+`"`) {
			t.Errorf("%s: %v, want %q", command, err, action)
		}
	}
}
