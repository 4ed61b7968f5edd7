package pushes

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
)

// TestEntriesShareMemoryWithFiles: a push that is divided among entries holds each file once, and unchanged.
func TestEntriesShareMemoryWithFiles(t *testing.T) {
	const files, size = 8, 4 << 20
	push := &queue.Push{}
	for i := range files {
		content := bytes.Repeat([]byte{byte(i)}, size)
		push.Items = append(push.Items, queue.Item{Kind: queue.ItemFile, Path: fmt.Sprint("/file", i), Content: content})
	}
	batch := &entries.Batch{}
	if err := addEntryPerFile(batch, push, queue.Command{Dir: "/"}); err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	if memory.HeapAlloc > files*size*5/4 {
		t.Errorf("files of %d bytes take %d", files*size, memory.HeapAlloc)
	}
	for i, item := range push.Items {
		queued := (&queue.Record{Body: batch.Drafts[i].Body}).Push().Items[0]
		if bytes.Count(item.Content, []byte{byte(i)}) != size || !bytes.Equal(queued.Content, item.Content) {
			t.Errorf("%s has changed", item.Path)
		}
	}
}
