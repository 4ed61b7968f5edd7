package cluster

// MaxFailedServices limits Status.Services. A server relies on fewer.
const MaxFailedServices = 64

// FailedService describes a service that has been down for longer than a restart takes, or keeps crashing.
type FailedService struct {
	Name   string `json:"name"`             // "postfix"
	Unit   string `json:"unit"`             // the one of its units that is down: "postfix@-.service"
	Since  int64  `json:"since"`            // unix milliseconds
	Loss   string `json:"loss"`             // what users lose
	Minor  bool   `json:"minor,omitempty"`  // that is only worth a warning
	How    string `json:"how"`              // completes a sentence about the unit: "is stopped"
	Error  string `json:"error,omitempty"`  // the last one in its journal
	Masked bool   `json:"masked,omitempty"` // it has to be unmasked before it can start
}
