package runtimetest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// DebianDir returns the directory in which scripts/test-packages.sh unpacks Debian packages.
func DebianDir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("cannot find Debian packages: %w", err)
	}
	dir := filepath.Join(cache, "picket/debian")
	if _, err := os.Stat(dir); err != nil {
		return "", fmt.Errorf("cannot find Debian packages (scripts/test-packages.sh fetches them): %w", err)
	}
	return dir, nil
}

// NodeExporterImage returns an image that runs Debian's node-exporter.
func NodeExporterImage() (Image, error) {
	const program = "/usr/bin/prometheus-node-exporter"
	dir, err := DebianDir()
	if err != nil {
		return Image{}, err
	}
	files, err := Programs(dir, program)
	if err != nil {
		return Image{}, err
	}
	return Image{Config: v1.Config{Entrypoint: []string{program}}, Base: files}, nil
}

// SyslogNGImage returns an image with Debian's syslog-ng, its control program, and its modules for files, sockets and the journal.
func SyslogNGImage() (Image, error) {
	const modules = "/usr/lib/syslog-ng/*/"
	dir, err := DebianDir()
	if err != nil {
		return Image{}, err
	}
	files, err := Programs(dir, "/usr/sbin/syslog-ng", "/usr/sbin/syslog-ng-ctl",
		modules+"libaffile.so", modules+"libafsocket.so", modules+"libsyslogformat.so", modules+"libsdjournal.so")
	if err != nil {
		return Image{}, err
	}
	files["/var/lib/syslog-ng/.keep"] = File{}
	return Image{Config: v1.Config{Entrypoint: []string{"/usr/sbin/syslog-ng", "-F"}}, Files: files}, nil
}

// library matches a path in ldd's output: "libc.so.6 => /lib/libc.so.6 (0x...)", or "/lib64/ld.so (0x...)".
var library = regexp.MustCompile(`(?m)^\s+(?:\S+ => )?(/\S+) \(0x`)

// Programs returns image files for the host's programs that match absolute patterns, with their shared libraries. Files below dir, which is
// laid out as a root, are preferred; dir is stripped from their paths.
func Programs(dir string, patterns ...string) (map[string]File, error) {
	files := map[string]File{}
	for _, pattern := range patterns {
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		if err == nil && len(found) == 0 {
			found, err = filepath.Glob(pattern)
		}
		if err == nil && len(found) == 0 {
			err = os.ErrNotExist
		}
		if err != nil {
			return nil, fmt.Errorf("cannot find %s: %w", pattern, err)
		}
		for _, path := range found {
			if err := addProgram(files, dir, path); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

func addProgram(files map[string]File, dir, path string) error {
	ldd := exec.Command("ldd", path)
	ldd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+strings.Join(libraryDirs(dir), ":"))
	out, err := ldd.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "not a dynamic executable") {
		return fmt.Errorf("cannot tell what %s loads: %w: %s", path, err, out)
	}
	if strings.Contains(string(out), "not found") {
		return fmt.Errorf("%s lacks a library: %s", path, out)
	}
	paths := []string{path}
	for _, match := range library.FindAllStringSubmatch(string(out), -1) {
		paths = append(paths, match[1])
	}
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("cannot read a program: %w", err)
		}
		files[filepath.Join("/", strings.TrimPrefix(path, dir))] = File{Content: content, Mode: 0o755}
	}
	return nil
}

func libraryDirs(dir string) []string {
	dirs, _ := filepath.Glob(filepath.Join(dir, "usr/lib/*-linux-gnu*"))
	older, _ := filepath.Glob(filepath.Join(dir, "lib/*-linux-gnu*"))
	return slices.Concat(dirs, older, []string{filepath.Join(dir, "usr/lib/syslog-ng")})
}
