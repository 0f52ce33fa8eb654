package agent

import (
	"net/http"
	"os"

	"sigs.k8s.io/yaml"
)

// hasLoggedIn reports whether the metrics server has authenticated a request, by a certificate or a password.
func (c MetricsConfig) hasLoggedIn(r *http.Request) bool {
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return true
	}

	user, _, hasPassword := r.BasicAuth()
	if !hasPassword {
		return false
	}

	// The server verifies passwords only if the file has users. It reads the file for each request, and does not pass the result on.
	text, err := os.ReadFile(c.WebConfig)
	if err != nil {
		return false
	}
	var file struct {
		Users map[string]string `json:"basic_auth_users"`
	}
	err = yaml.Unmarshal(text, &file)
	return err == nil && file.Users[user] != ""
}
