package pki

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
)

// ExtensionDoors is the extension of a kubeconfig's cluster that enables failover. Its field "servers" lists the URLs of the doors. kubectl
// ignores it.
const ExtensionDoors = "picket.io/doors"

// Kubeconfig returns a self-contained configuration for kubectl that reaches exactly one host. server is a URL, ca is PEM, and cluster and
// user name the entries. The result contains a private key, so store it with mode 0600.
func Kubeconfig(server string, ca []byte, pair Pair, cluster, user string) []byte {
	return kubeconfig(server, "", ca, pair, cluster, user)
}

// FleetKubeconfig is like Kubeconfig for the URLs of one or more doors. kubectl uses the first. picket fails over to the others, and to
// doors that are added later.
func FleetKubeconfig(servers []string, ca []byte, pair Pair, cluster, user string) []byte {
	extension := "\n    extensions:\n    - name: " + ExtensionDoors + "\n      extension:\n        servers:"
	for _, server := range servers {
		extension += "\n        - " + quoteYAML(server)
	}
	return kubeconfig(servers[0], extension, ca, pair, cluster, user)
}

func kubeconfig(server, extension string, ca []byte, pair Pair, cluster, user string) []byte {
	context := user + "@" + cluster
	return fmt.Appendf(nil, `apiVersion: v1
kind: Config
clusters:
- name: %[1]s
  cluster:
    server: %[2]s
    certificate-authority-data: %[3]s%[8]s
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
		base64.StdEncoding.EncodeToString(pair.Cert), base64.StdEncoding.EncodeToString(pair.Key), quoteYAML(context), extension)
}

// quoteYAML quotes a string as JSON, which is valid YAML.
func quoteYAML(s string) string {
	b, _ := json.Marshal(s) // never fails for a string
	return string(b)
}
