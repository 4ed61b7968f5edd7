package fault

import "errors"

// A List collects errors, to report them all at once.
type List []error

// Add adds an error, unless it is nil.
func (l *List) Add(err error) {
	if err != nil {
		*l = append(*l, err)
	}
}

// Join returns the first errors as one, and how many more there are; nil if there is none.
func (l List) Join() error {
	const most = 10
	if len(l) > most {
		l = append(l[:most:most], New(Usage, "and %d more", len(l)-most))
	}
	return errors.Join(l...)
}
