package acme

import (
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	legoacme "github.com/go-acme/lego/v5/acme"
)

const (
	maxPollPause = 10 * time.Second // between two requests for the status of a challenge or an order
	maxProblem   = 64 << 10         // bytes
)

// impatientTransport keeps lego from sleeping for as long as a Retry-After says, which can be days and would hold up other
// orders. It turns the responses that lego would retry into errors, so that the caller can schedule the next attempt.
type impatientTransport struct {
	next http.RoundTripper
	now  func() time.Time
}

// RoundTrip implements http.RoundTripper.
func (t impatientTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	if err != nil || request.Method != http.MethodPost { // lego waits only after signed requests.
		return response, err
	}
	status, pause := response.StatusCode, t.retryAfter(response.Header.Get("Retry-After"))
	if status < http.StatusBadRequest && pause > maxPollPause {
		response.Header.Set("Retry-After", strconv.Itoa(int(maxPollPause.Seconds())))
	}
	if status != http.StatusTooManyRequests && status < http.StatusInternalServerError {
		return response, nil
	}
	defer response.Body.Close()
	problem := &legoacme.ProblemDetails{}
	if body, _ := io.ReadAll(io.LimitReader(response.Body, maxProblem)); json.Unmarshal(body, problem) != nil {
		problem.Detail = string(body) // A proxy in front of the authority may have responded.
	}
	problem.HTTPStatus, problem.RetryAfter = status, pause
	return nil, problem
}

// retryAfter parses a number of seconds or a date (RFC 9110 §10.2.3). It returns 0 for anything else.
func (t impatientTransport) retryAfter(value string) time.Duration {
	if at, err := http.ParseTime(value); err == nil {
		return at.Sub(t.now())
	}
	seconds, _ := strconv.ParseUint(value, 10, 32)
	return time.Duration(seconds) * time.Second
}
