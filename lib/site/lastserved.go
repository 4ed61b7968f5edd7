package site

// IsParked reports whether the site keeps its content from all visitors, because it is suspended or redirects them.
func (s *Site) IsParked() bool { return s.Suspended || s.Redirect != "" }

// LastServed is how a site was served until it was parked. When it comes back online, its answers are compared with that.
// Only the manager uses it.
type LastServed struct {
	Domain      string   `json:"domain,omitempty"`
	Aliases     []string `json:"aliases,omitempty"`
	Certificate string   `json:"certificate,omitempty"`
	Settings    Settings `json:"settings,omitzero"`
	VHost       string   `json:"vhost,omitempty"` // if it is empty, only Protected is set

	Protected []ProtectedPath `json:"protected,omitempty"` // by files that have been replaced since
}

// ProtectedPath is a URL path that visitors did not get.
type ProtectedPath struct {
	Path   string `json:"path"`
	Status int    `json:"status,omitempty"`
	IsFile bool   `json:"is_file,omitempty"`
}

// RememberServed records the version of a parked site that visitors got last, unless there is such a record.
func (s *Site) RememberServed(served *Spec) {
	last := LastServed{}
	if s.LastServed != nil {
		last = *s.LastServed
	}
	if last.VHost != "" || served.VHost == "" {
		return
	}
	last.Domain, last.Aliases, last.Certificate = served.Domain, served.Aliases, served.Certificate
	last.Settings, last.VHost = served.Settings, served.VHost
	last.Settings.OwnCrontab = ""
	s.LastServed = &last
}

// RememberProtected records that a suspended site protected a path before its files were replaced.
func (s *Site) RememberProtected(protected ProtectedPath) {
	last := LastServed{}
	if s.LastServed != nil {
		last = *s.LastServed
	}
	paths := []ProtectedPath{}
	for _, known := range last.Protected {
		if known.Path == protected.Path {
			return
		}
		paths = append(paths, known)
	}
	last.Protected = append(paths, protected)
	s.LastServed = &last
}
