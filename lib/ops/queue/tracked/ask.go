package tracked

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
)

// Service is the name under which a node answers a Question in its channel.
const Service = "versions"

// maxAnswer limits what the manager reads from a node. It leaves room for the largest file.
const maxAnswer = 2 * install.MaxFile

// askLimit is the time that the nodes have to say which files they have.
const askLimit = 30 * time.Second

// Question asks a server what it has at some paths.
type Question struct {
	Items []queue.Item // only their paths and kinds count; see install.Node.Versions
	Read  string       // also send the content of this file
}

// Answer is what a server has.
type Answer struct {
	Files   install.Files // the versions of the paths that exist
	Content []byte
	Error   string // why the server could not tell
}

// Version returns the server's version of a path.
func (a *Answer) Version(path string) *queue.Item {
	if version, exists := a.Files[path]; exists {
		return &version
	}
	return new(queue.Gone(path))
}

// Answering returns a service whose question and answer are in gob, which unlike JSON keeps file names that are not UTF-8.
// It gives up when the caller does, since the files may be on a file system that hangs.
func Answering[Q, A any](answer func(context.Context, *Q) A) channel.Service {
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		question := new(Q)
		if err := gob.NewDecoder(in).Decode(question); err != nil {
			return err
		}
		result, err := input.Wait(ctx, func() (A, error) { return answer(ctx, question), nil })
		if err != nil {
			return err
		}
		return gob.NewEncoder(out).Encode(result)
	}
}

// Serve returns a node's side of the service.
func Serve(paths host.Paths) channel.Service {
	return Answering(func(ctx context.Context, question *Question) Answer { return look(ctx, paths, question) })
}

func look(ctx context.Context, paths host.Paths, question *Question) Answer {
	here := install.Node{Paths: paths}
	files, err := here.Versions(ctx, question.Items)
	var content []byte
	if err == nil && question.Read != "" {
		content, err = here.ReadFile(question.Read)
	}
	if err != nil {
		return Answer{Error: fault.Message(err)}
	}
	return Answer{Files: files, Content: content}
}

// AskManager returns what this server has.
func AskManager(ctx context.Context, server *local.Server, key queue.DigestKey, question Question) Answer {
	answer := look(ctx, server.Paths, &question)
	answer.applyKey(key)
	return answer
}

// AskNodes returns an answer for each node. Those that do not arrive in time have an Error.
func AskNodes(ctx context.Context, server *local.Server, key queue.DigestKey, nodes []cluster.Node, question Question) []Answer {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	answers, failures := Ask[Answer](ctx, server, nodes, Service, question)
	for i := range answers {
		if failures[i] != nil {
			answers[i] = Answer{Error: fault.Message(failures[i])}
		}
		answers[i].applyKey(key)
	}
	return answers
}

// Ask passes a question to a service of Answering on some nodes at once. It returns an answer and an error for each.
func Ask[A any](ctx context.Context, server *local.Server, nodes []cluster.Node, service string, question any) ([]A, []error) {
	var encoded bytes.Buffer
	encodeErr := gob.NewEncoder(&encoded).Encode(question)
	answers, failures := make([]A, len(nodes)), make([]error, len(nodes))
	panics.Each(len(nodes), len(nodes), func(i int) error {
		failures[i] = errors.Join(encodeErr, errNoAnswer)
		if encodeErr == nil {
			failures[i] = ask(ctx, server, &nodes[i], service, encoded.Bytes(), &answers[i])
		}
		return nil
	})
	return answers, failures
}

var errNoAnswer = errors.New("it has not answered")

func ask(ctx context.Context, server *local.Server, node *cluster.Node, service string, question []byte, answer any) error {
	conn, err := channel.Dial(ctx, server.Run, node, service)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := conn.Write(question); err != nil {
		return errNoAnswer
	}
	if err := gob.NewDecoder(io.LimitReader(conn, maxAnswer)).Decode(answer); err != nil {
		return errNoAnswer
	}
	return nil
}

// applyKey replaces the SHA-256 of each file with its short keyed digest.
func (a *Answer) applyKey(key queue.DigestKey) {
	for name, item := range a.Files {
		if item.Kind == queue.ItemFile {
			item.Content = key.OfSum(item.Content)[:queue.ShortDigest]
			a.Files[name] = item
		}
	}
}
