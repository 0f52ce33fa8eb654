package pod

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// maxEnvFile is the largest env file, in bytes, that the agent reads from a container.
const maxEnvFile = 1 << 20

// fileKey resolves a fileKeyRef: an init container has written the file into an emptyDir.
func (r resolver) fileKey(ref *corev1.FileKeySelector) (string, bool, error) {
	volume := volumes{r}.byName(ref.VolumeName)
	if volume == nil {
		return "", false, configError("volume %q is not defined in the pod", ref.VolumeName)
	}
	text, err := readFileIn(volumes{r}.path(volume), ref.Path)
	if errors.Is(err, fs.ErrNotExist) && isTrue(ref.Optional) {
		return "", false, nil
	}
	if err != nil {
		return "", false, configError("env file %s in volume %s: %w", ref.Path, ref.VolumeName, err)
	}
	value, found, err := envFileValue(text, ref.Key)
	if err == nil && !found && !isTrue(ref.Optional) {
		err = fmt.Errorf("couldn't find key %s", ref.Key)
	}
	if err != nil {
		return "", false, configError("env file %s in volume %s: %w", ref.Path, ref.VolumeName, err)
	}
	return value, found, nil
}

// readFileIn reads a regular file of a volume. Symlinks cannot escape the volume, and a named pipe cannot block the call.
func readFileIn(dir, name string) (string, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = root.Close() }()
	file, err := root.OpenFile(filepath.FromSlash(name), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer func() { _ = file.Close() }()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxEnvFile {
		return "", errors.Join(errors.New("must be a regular file of at most 1 MiB"), err)
	}
	text, err := io.ReadAll(io.LimitReader(file, maxEnvFile))
	return string(text), err
}

// envFileValue returns the value of a variable in an env file, following "Env File Syntax" in the Kubernetes documentation: NAME='value',
// where the value may span lines, and comments begin with #. Errors quote no content, because they appear in events.
func envFileValue(text, key string) (value string, found bool, err error) {
	for all := text; text != ""; {
		var line string
		at := 1 + strings.Count(all[:len(all)-len(text)], "\n")
		line, text, _ = strings.Cut(text, "\n")
		line = strings.TrimLeftFunc(line, unicode.IsSpace) // space at the end may belong to a value of several lines
		if line == "" || line[0] == '#' {
			continue
		}
		name, rest, ok := strings.Cut(line, "=")
		if !ok || name == "" || strings.ContainsAny(name, " \t'") {
			return "", false, fmt.Errorf("line %d is not of the form NAME='value'", at)
		}
		value := ""
		switch {
		case strings.HasPrefix(rest, "'"):
			value, text, ok = strings.Cut(rest[1:]+"\n"+text, "'")
			if !ok {
				return "", false, fmt.Errorf("the value in line %d has no closing quote", at)
			}
			line, text, _ = strings.Cut(text, "\n")
			line = strings.TrimSpace(line)
			if line != "" && line[0] != '#' {
				return "", false, fmt.Errorf("unexpected text after the value that begins in line %d", at)
			}
		case rest != "" && !strings.ContainsAny(rest[:1], " \t\r#"):
			return "", false, fmt.Errorf("the value in line %d must be in single quotes", at)
		}
		if name == key {
			return value, true, nil
		}
	}
	return "", false, nil
}
