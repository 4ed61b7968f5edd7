package alert

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"iwx/lib/condition"
)

// TestEachItemGetsAnAlert: the first customer's problem does not swallow the second's, and many at once make one message.
func TestEachItemGetsAnAlert(t *testing.T) {
	var told map[string]Told
	now, covers := start, ""
	// during lets some time pass in which these accounts are limited, and returns the messages.
	during := func(period time.Duration, accounts ...string) (messages []Message) {
		situation := &Situation{Manager: "mgr"}
		for _, account := range accounts {
			situation.Conditions = append(situation.Conditions, condition.Condition{
				Kind: condition.KindAccountMail, Item: account, State: "limited", Severity: condition.Warning, Covers: covers,
			})
		}
		for end := now.Add(period); now.Before(end); now = now.Add(30 * time.Second) {
			var news []News
			told, news = Next(told, Incidents(situation), Rule{Delay: time.Minute}, now)
			if news != nil {
				messages = append(messages, Write("demo", "mgr", situation, news, now))
				Say(told, news, now)
			}
		}
		return messages
	}
	expectOne := func(messages []Message, account string) {
		t.Helper()
		if len(messages) != 1 || !strings.Contains(messages[0].Text, account+": limited") || strings.Contains(messages[0].Subject, "still") {
			t.Errorf("want one alert about %s, got %+v", account, messages)
		}
	}
	expectNone := func(messages []Message) {
		t.Helper()
		if messages != nil {
			t.Errorf("unexpected alerts: %+v", messages)
		}
	}

	expectOne(during(time.Hour, "ann"), "ann")
	expectNone(during(30*time.Second, "ann", "brief"))
	expectNone(during(time.Hour, "ann"))
	many := []string{"ann"}
	for i := range 50 {
		many = append(many, fmt.Sprint("customer", i))
	}
	expectOne(during(time.Hour, many...), "customer0")
	expectOne(during(time.Hour, append(many, "zoe")...), "zoe")

	expectNone(during(5*time.Minute, "ann"))
	expectNone(during(5*time.Minute, "ann", "zoe"))
	expectNone(during(time.Hour, "ann"))
	expectOne(during(time.Hour, "ann", "zoe"), "zoe")

	// One condition may stand for several customers.
	covers = "ann"
	expectNone(during(time.Hour, "several"))
	covers = "ann\nbob"
	expectOne(during(time.Hour, "several"), "several")
}
