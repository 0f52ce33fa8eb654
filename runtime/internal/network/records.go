package network

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containernetworking/cni/libcni"
)

// records is a directory of libcni's cache files: one for each pod and network, with the configuration and the plugins' result.
type records string

// read returns the files of a pod, or for "" of all pods, by name. It skips those that cannot be read, as libcni does.
func (r records) read(podUID string) (map[string][]byte, error) {
	entries, err := os.ReadDir(string(r))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot list the records of the pod network: %w", err)
	}
	files := map[string][]byte{}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), "-"+podInterface) && (podUID == "" || strings.HasSuffix(e.Name(), "-"+podUID+"-"+podInterface)) {
			if data, err := os.ReadFile(filepath.Join(string(r), e.Name())); err == nil {
				files[e.Name()] = data
			}
		}
	}
	return files, nil
}

// remove removes the selected files of a pod, or for "" of all pods.
func (r records) remove(podUID string, selected func(data []byte) bool) error {
	files, err := r.read(podUID)
	for name, data := range files {
		if selected(data) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(string(r), name)))
		}
	}
	return err
}

func anyRecord([]byte) bool { return true }

// isDamaged reports whether a record cannot be used. libcni does not sync its files, so a power loss leaves them empty.
func isDamaged(data []byte) bool {
	var record struct{ Config []byte }
	if json.Unmarshal(data, &record) != nil {
		return true
	}
	_, err := libcni.NetworkConfFromBytes(record.Config)
	return err != nil
}

// copyTo copies the intact records of a pod to another directory, unless they are intact there and replace is false.
func (r records) copyTo(other records, podUID string, replace bool) error {
	files, err := r.read(podUID)
	for name, data := range files {
		path := filepath.Join(string(other), name)
		if there, _ := os.ReadFile(path); !isDamaged(data) && (replace || isDamaged(there)) {
			err = errors.Join(err, os.MkdirAll(string(other), 0o700), os.WriteFile(path, data, 0o600))
		}
	}
	if err != nil {
		return fmt.Errorf("cannot copy the record of the pod's network: %w", err)
	}
	return nil
}

// recordBackup keeps copies of the records of Config.CNIConf beside the pods' namespaces, so that running pods keep their network when
// Config.Dir is emptied. Unlike the built-in network, the work of other plugins cannot be read from the kernel.
type recordBackup struct {
	originals, copies records
	pods              podLinks
}

func (s recordBackup) save(podUID string) error { return s.originals.copyTo(s.copies, podUID, true) }

// restore brings back the lost records of a pod. If the pod's network namespace is gone, it removes the copies instead.
func (s recordBackup) restore(podUID string) error {
	if !s.pods.hasNetNS(podUID) {
		return s.copies.remove(podUID, anyRecord)
	}
	return s.copies.copyTo(s.originals, podUID, false)
}

func (s recordBackup) remove(network, podUID string) error {
	return os.RemoveAll(filepath.Join(string(s.copies), network+"-"+podUID+"-"+podInterface))
}
