package pagecache

// shield decides how long a site's shield stays up. The shield itself ends the overload, so it cannot wait for that.
// It stays while it turns away more requests than the site could answer.
type shield struct {
	up        bool
	perSecond int // requests that the site answered when it was overloaded
	calm, age int // seconds since the last sign of a flood, and since the last overload
}

const (
	calmSeconds = 10
	leastFlood  = 5 // requests a second

	// After this time the shield comes down in any case: a slow database may have made the site look weaker than it is.
	longestShield = 300
)

// raise notes an overload, and reports whether the shield was down.
func (s *shield) raise(perSecond int) (changed bool) {
	changed, *s = !s.up, shield{up: true, perSecond: perSecond}
	return changed
}

// tick is called every second with the number of requests that were turned away. It reports whether the shield has come down.
func (s *shield) tick(challenges int) (changed bool) {
	s.calm, s.age = s.calm+1, s.age+1
	if challenges > max(s.perSecond/2, leastFlood) {
		s.calm = 0
	}
	s.up = s.calm < calmSeconds && s.age < longestShield
	return !s.up
}
