package atomicfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
)

// WriteJSON writes a value as Write does, in JSON and with mode 0600.
func WriteJSON(path string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return Write(path, data, 0o600)
}

// ReadJSON decodes a file into value, which is a pointer. A missing file is not an error, and leaves the value unchanged.
func ReadJSON(path string, value any) error {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}
