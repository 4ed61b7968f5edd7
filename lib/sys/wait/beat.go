package wait

import "time"

// sinceFirstBeat measures from the origin of the grid on which the polls of this process end.
var sinceFirstBeat = Stopwatch()

// Beat returns the pause of a poll with the interval d. It ends on a grid that the whole process shares, so that all polls
// wake it together: waking a Go program costs more than most checks. The grid has steps of one second, or of d if that is
// shorter, so d should be whole seconds or divide one. The first pause differs from d by at most half a step. From then
// on, the interval is d including the work.
func Beat(d time.Duration) time.Duration { return beatAt(sinceFirstBeat(), d) }

func beatAt(now, d time.Duration) time.Duration {
	if now < 0 || d >= Long/2 { // The clock is a simulated one, or the pause has no end.
		return d
	}
	return (now + d).Round(min(d, time.Second)) - now
}
