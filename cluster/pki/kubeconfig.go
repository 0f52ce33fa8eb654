package pki

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
)

// Kubeconfig returns a self-contained configuration for kubectl. server is a URL, ca is PEM, and cluster and user name the entries. The
// result contains a private key, so store it with mode 0600.
func Kubeconfig(server string, ca []byte, pair Pair, cluster, user string) []byte {
	context := user + "@" + cluster
	return fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters:
- name: %[1]s
  cluster:
    server: %[2]s
    certificate-authority-data: %[3]s
users:
- name: %[4]s
  user:
    client-certificate-data: %[5]s
    client-key-data: %[6]s
contexts:
- name: %[7]s
  context:
    cluster: %[1]s
    user: %[4]s
current-context: %[7]s
`, quoteYAML(cluster), quoteYAML(server), base64.StdEncoding.EncodeToString(ca), quoteYAML(user),
		base64.StdEncoding.EncodeToString(pair.Cert), base64.StdEncoding.EncodeToString(pair.Key), quoteYAML(context))
}

// quoteYAML quotes a string as JSON, which is valid YAML.
func quoteYAML(s string) string {
	b, _ := json.Marshal(s) // never fails for a string
	return string(b)
}
