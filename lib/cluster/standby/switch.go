package standby

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"iwx/lib/sys/fault"
)

// A planned switch is a conversation on one connection. If it breaks off, the manager goes on as before:
//
//	manager  a switchHeader, as a line of JSON: it serves no site any more; then its last backup
//	standby  a line, once it has the last files too, and only has to replace its state
//	manager  a line: it is the manager no more

// switchHeader is the manager's first message: the size of the backup that follows, or an error.
type switchHeader struct {
	Size  int64  `json:"size"`            // of the backup, in bytes
	Error string `json:"error,omitempty"` // why it cannot stop; it goes on serving
	Hint  string `json:"hint,omitempty"`
}

// Yield is the manager's side of a planned switch. It calls stop, which ends everything that changes files
// and returns the path of a last backup, and sends that backup. When the standby answers that it is ready,
// Yield calls end, which marks this manager as replaced. After an error, the manager has to serve again.
func Yield(conn io.ReadWriter, stop func() (backup string, err error), end func() error) error {
	path, err := stop()
	if err != nil {
		_ = json.NewEncoder(conn).Encode(switchHeader{Error: fault.Message(err), Hint: fault.HintOf(err)})
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := json.NewEncoder(conn).Encode(switchHeader{Size: info.Size()}); err != nil {
		return err
	}
	if _, err := io.Copy(conn, file); err != nil {
		return err
	}

	// Wait for the line of Handover.Take.
	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		return fmt.Errorf("the standby has given up: %w", err)
	}
	if err := end(); err != nil {
		return err
	}
	_, _ = io.WriteString(conn, "ended\n") // the role has ended, also if this fails
	return nil
}

// Handover is the standby's side, after the manager has stopped.
type Handover struct {
	conn io.ReadWriteCloser
	in   *bufio.Reader
}

// Ask is the standby's side of a planned switch. It waits until the manager has stopped, and copies the
// manager's last backup to backup. The caller ends the switch with Handover.Take, or cancels it with
// Handover.Close.
func Ask(conn io.ReadWriteCloser, backup io.Writer) (*Handover, error) {
	h := &Handover{conn, bufio.NewReader(conn)}
	line, err := h.in.ReadBytes('\n')
	var header switchHeader
	if err == nil {
		err = json.Unmarshal(line, &header)
	}
	if err == nil && header.Error != "" {
		return nil, fault.Hint(fault.New(fault.Failed, "switchover cancelled because the manager could not be stopped: %s", header.Error), "%s", header.Hint)
	}
	if err == nil {
		_, err = io.CopyN(backup, h.in, header.Size)
	}
	if err != nil {
		return nil, fmt.Errorf("the manager aborted the switchover and keeps serving: %w", err)
	}
	return h, nil
}

// Take tells the manager to end its role for good, and waits for its confirmation. After an error, only the
// manager knows whether it has ended.
func (h *Handover) Take() error {
	_, err := io.WriteString(h.conn, "take\n")
	if err == nil {
		_, err = h.in.ReadString('\n')
	}
	return err
}

// Close ends the connection. Before Take, the manager then goes on.
func (h *Handover) Close() error { return h.conn.Close() }
