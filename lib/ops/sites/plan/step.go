package plan

import "fmt"

// A Step says what a command does with one thing. A dry run prints the steps that the real run takes.
type Step struct {
	Action string // such as "create", "copy", "move", "delete" or "keep"
	Kind   string // such as "site", "database" or "path"
	Name   string
	Detail string

	// Warning is set if the administrator has to know of the step even without reading the plan. Kind, Name and Detail
	// then form a sentence.
	Warning bool
}

// Steps is the plan of a command, as people read it.
type Steps []Step

// Add appends a step.
func (s *Steps) Add(action, kind, name, detail string) {
	*s = append(*s, Step{Action: action, Kind: kind, Name: name, Detail: detail})
}

// Warn appends a step that is also a warning. Its detail continues a sentence that begins with the kind and the name.
func (s *Steps) Warn(action, kind, name, format string, args ...any) {
	*s = append(*s, Step{Action: action, Kind: kind, Name: name, Detail: fmt.Sprintf(format, args...), Warning: true})
}

// Warnings returns a sentence for each step that is a warning.
func (s Steps) Warnings() (list []string) {
	for _, step := range s {
		if step.Warning {
			list = append(list, step.Kind+" "+step.Name+" "+step.Detail)
		}
	}
	return list
}
