// Command collection writes the files of an Ansible collection's archive that `ansible-galaxy collection build` would add. Unlike that
// command, it needs no Ansible, and its output does not depend on the order in which the file system lists a directory.
//
//	collection DIRECTORY VERSION
//
// It replaces galaxy.yml in the directory with MANIFEST.json and FILES.json.
package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"sigs.k8s.io/yaml"
)

type object = map[string]any

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: collection DIRECTORY VERSION")
		os.Exit(2)
	}
	if err := describe(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "collection:", err)
		os.Exit(1)
	}
}

func describe(dir, version string) error {
	galaxy := filepath.Join(dir, "galaxy.yml")
	text, err := os.ReadFile(galaxy)
	info := object{"dependencies": object{}, "license_file": nil, "homepage": nil}
	if err := errors.Join(err, yaml.Unmarshal(text, &info), os.Remove(galaxy)); err != nil {
		return err
	}
	info["version"] = version
	var files []object
	root := os.DirFS(dir)
	err = fs.WalkDir(root, ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			files = append(files, object{"name": name, "ftype": "dir", "chksum_type": nil, "chksum_sha256": nil, "format": 1})
			return err
		}
		content, err := fs.ReadFile(root, name)
		files = append(files, fileEntry(name, content))
		return err
	})
	if err != nil {
		return err
	}
	list, err := write(dir, "FILES.json", object{"files": files, "format": 1})
	if err == nil {
		_, err = write(dir, "MANIFEST.json", object{"collection_info": info, "file_manifest_file": list, "format": 1})
	}
	return err
}

// write returns the entry of the file that it has written.
func write(dir, name string, value object) (object, error) {
	text, err := json.MarshalIndent(value, "", " ")
	return fileEntry(name, text), errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o644))
}

func fileEntry(name string, content []byte) object {
	return object{"name": name, "ftype": "file", "chksum_type": "sha256", "chksum_sha256": fmt.Sprintf("%x", sha256.Sum256(content)), "format": 1}
}
