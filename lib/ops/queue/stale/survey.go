package stale

import (
	"bytes"
	"context"
	"encoding/gob"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// Service is the name under which a node answers surveys in its channel.
const Service = "baseline-survey"

// differences are the result of install.Node.Survey on one server.
type differences = map[string]install.Difference

// Answer is a node's side of a survey. The question is a list of items, and the answer their differences, or nil after
// an error. Both are in gob, which unlike JSON keeps file names that are not UTF-8.
func Answer(ctx context.Context, paths host.Paths, question []byte) []byte {
	var items []queue.Item
	if err := gob.NewDecoder(bytes.NewReader(question)).Decode(&items); err != nil {
		return nil
	}
	found, err := input.Wait(ctx, func() (differences, error) { return install.Node{Paths: paths}.Survey(ctx, items) })
	if err != nil {
		return nil
	}
	var answer bytes.Buffer
	if err := gob.NewEncoder(&answer).Encode(found); err != nil {
		return nil
	}
	return answer.Bytes()
}

// managerSurvey is how the manager's files differ from the baseline.
type managerSurvey struct {
	differences  differences
	additions    []string
	fingerprints map[string]string // of both, by path
}

// surveyManager reads this server's files. It gives up when ctx ends, since they may be on a file system that hangs.
func surveyManager(ctx context.Context, server *local.Server, files baseline.Files) (managerSurvey, error) {
	return input.Wait(ctx, func() (survey managerSurvey, err error) {
		here := install.Node{Paths: server.Paths}
		survey.differences, err = here.Survey(ctx, files.Items())
		if err != nil {
			return survey, err
		}
		survey.additions, err = here.Additions(files)
		if err != nil {
			return survey, err
		}
		survey.fingerprints = map[string]string{}
		for path := range survey.differences {
			survey.fingerprints[path] = here.Fingerprint(path)
		}
		for _, path := range survey.additions {
			survey.fingerprints[path] = here.Fingerprint(path)
		}
		return survey, nil
	})
}

// verdict is what the nodes together say about one file.
type verdict int

const (
	noNodes   verdict = iota // the manager is the only server
	noAnswer                 // no node could tell
	oneHasIt                 // at least one node has the baseline's version
	allDiffer                // no node that has answered has it
)

// nodeSurvey has the answers of the nodes.
type nodeSurvey struct {
	members int
	answers []differences
}

func (s nodeSurvey) verdictOn(path string) verdict {
	switch {
	case s.members == 0:
		return noNodes
	case len(s.answers) == 0:
		return noAnswer
	case slices.ContainsFunc(s.answers, func(answer differences) bool { return answer[path] == 0 }):
		return oneHasIt
	}
	return allDiffer
}

// surveyNodes asks the nodes that are past the baseline's last push. Usually the first one has every file, and then the
// others need not be asked. They are asked anyway if it has not answered within headStart.
func surveyNodes(ctx context.Context, server *local.Server, outcome *baseline.Outcome, headStart time.Duration) (nodeSurvey, error) {
	members, err := server.Store.Statuses(ctx)
	if err != nil {
		return nodeSurvey{}, err
	}
	survey := nodeSurvey{members: len(members)}
	ready := lists.Filter(members, func(n cluster.Node) bool {
		return n.Settled(outcome.Newest) && n.QueueState() != cluster.StateUnreachable
	})
	if len(ready) == 0 {
		return survey, nil
	}
	var question bytes.Buffer
	if err := gob.NewEncoder(&question).Encode(outcome.Files().Items()); err != nil {
		return survey, err
	}
	first, cancel := context.WithTimeout(ctx, headStart)
	defer cancel()
	survey.answers = ask(first, server, ready[:1], question.Bytes())
	switch {
	case len(survey.answers) == 0:
		survey.answers = ask(ctx, server, ready, question.Bytes())
	case len(survey.answers[0]) > 0:
		survey.answers = append(survey.answers, ask(ctx, server, ready[1:], question.Bytes())...)
	}
	return survey, nil
}

// ask returns the answers that arrive before ctx ends. Nodes of earlier versions give none.
func ask(ctx context.Context, server *local.Server, nodes []cluster.Node, question []byte) []differences {
	answers := make([]differences, len(nodes))
	panics.Each(len(nodes), len(nodes), func(i int) error {
		var encoded []byte
		if err := channel.Ask(ctx, server.Run, &nodes[i], Service, question, &encoded); err != nil {
			return err
		}
		answer := differences{}
		if err := gob.NewDecoder(bytes.NewReader(encoded)).Decode(&answer); err != nil {
			return err
		}
		answers[i] = answer
		return nil
	})
	return lists.Filter(answers, func(answer differences) bool { return answer != nil })
}
