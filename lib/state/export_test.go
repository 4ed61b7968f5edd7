package state

// Path returns the state file's path.
func (s *Store) Path() string { return s.path }
