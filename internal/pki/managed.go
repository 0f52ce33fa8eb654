package pki

import "path/filepath"

// Files that picket init and picket join add to a host's certificate directory.
const (
	// FileManaged marks a host whose certificates and keys picketd maintains. Its content is a comment.
	FileManaged = "managed"
	// FileSeeds lists gossip addresses of the fleet, one host:port per line. It is the default of cluster.join.
	FileSeeds = "seeds"
)

// IsManaged reports whether picketd maintains the files in a host's certificate directory. Otherwise the administrator copies them.
func IsManaged(dir string) bool {
	found, _ := pathExists(filepath.Join(dir, FileManaged)) // files in an inaccessible directory cannot be maintained
	return found
}
