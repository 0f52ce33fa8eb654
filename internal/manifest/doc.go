// Package manifest decodes, defaults and validates Kubernetes objects, warns about fields that picket cannot honour, hashes their content,
// merges as kubectl apply does, and watches the manifests directory.
//
// Decode splits a file into documents, decodes each strictly (errors have a path and a line), and validates a defaulted copy. It returns
// the objects as written, each with its own text in kubectl's last-applied annotation. Apply merges such an object into the stored object
// and returns it defaulted and validated. Encode returns the body to store, and Hash identifies its content. Package api decodes request
// bodies itself, and calls Default and Validate.
//
// support.go defines for every field of a DaemonSet whether it is honoured, warned about or refused.
package manifest
