package conf

import "fmt"

// Scope says whom a setting belongs to. Each key declares it in its tag "scope".
type Scope string

// The scopes.
const (
	// ScopeCluster is a setting of which only the manager's value counts. It moves with the manager's role.
	ScopeCluster Scope = "cluster"

	// ScopeServer is a setting that each server reads from its own file. It stays there when the role changes.
	ScopeServer Scope = "server"
)

// InheritsLarger reports whether a server that does not set this key takes a larger value from the manager that it
// replaces. This is for the limits of the history: on the manager they also apply to the history of the cluster, which
// a change of role must not cut short.
func (k Key) InheritsLarger() bool { return k.tag.Get("inherit") == "larger" }

// Inherit returns the settings file of a server that takes over from a manager. The result is the manager's text, in
// which the keys of ScopeServer are as the server's own text has them. Either text may be empty. path is for messages.
// Repeating it with the result as own changes nothing.
func Inherit(path string, manager, own []byte) ([]byte, error) {
	result, err := Edit(path, manager)
	if err != nil {
		return nil, err
	}
	managerConfig, err := result.Config()
	if err != nil {
		return nil, err
	}
	ownFile, err := Edit(path, own)
	if err != nil {
		return nil, err
	}
	ownConfig, err := ownFile.Config()
	if err != nil {
		return nil, err
	}
	ownValues, managerValues := Values(ownConfig), Values(managerConfig)
	unedited := string(result.Text())
	for _, key := range Keys() {
		ownValue, managerValue := ownValues[key.Name], managerValues[key.Name]
		switch {
		case key.Scope != ScopeServer, ownValue == managerValue:
		case ownFile.Has(key.Name):
			err = result.Set(key.Name, ownFile.typed(key.Name))
		case key.InheritsLarger() && managerValue.(int) > ownValue.(int):
		default:
			err = result.Unset(key.Name)
		}
		if err != nil {
			return nil, err
		}
	}
	if string(result.Text()) == unedited {
		return manager, nil
	}
	return result.Text(), nil
}

// typed returns the value of a key that the file sets, as it would be typed on a command line.
func (f *File) typed(name string) string {
	tree, _, _ := decodeTOML(string(f.Text()))
	known := map[string]Key{name: {}}
	return fmt.Sprint(leaves(tree, "", known)[name])
}
