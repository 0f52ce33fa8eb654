package convert

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/pkg/kvfile"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/text/plaintext"
)

// rawEnvFile is the format of --env-file, which has neither quotes nor variables.
const rawEnvFile = "raw"

// readEnvFiles returns the variables of all env files. A later file wins.
func (c *converter) readEnvFiles() types.Mapping {
	all := types.Mapping{}
	for _, file := range c.service.EnvFiles {
		err := c.readEnvFile(file, all)
		mayLack := !bool(file.Required) && errors.Is(err, fs.ErrNotExist)
		if err != nil && !mayLack {
			c.refuse("env_file", "%v", err)
		}
	}
	return all
}

// readEnvFile adds the variables of a file to those of the earlier files.
func (c *converter) readEnvFile(file types.EnvFile, variables types.Mapping) error {
	path := c.localPath(file.Path)
	switch file.Format {
	case "":
		return c.readDotEnv(path, variables, c.lookUpOutsideFiles)
	case rawEnvFile:
		text, err := c.readEnvText(path)
		if err != nil {
			return err
		}
		pairs, err := kvfile.ParseFromReader(bytes.NewReader(text), c.counting(c.project.Environment.Resolve))
		if c.exceeded != nil {
			return fmt.Errorf("%s: %w", path, c.exceeded)
		} else if err != nil {
			return syntaxError(path, err)
		}
		c.warnOfQuotes(file.Path, pairs)
		maps.Copy(variables, types.NewMapping(pairs))
		return nil
	}
	return fmt.Errorf("%s: unknown format %q; use raw, or remove the format", path, file.Format)
}

// lookUpOutsideFiles returns a variable of the project, or else of the service's key environment.
func (c *converter) lookUpOutsideFiles(name string) (string, bool) {
	if value, set := c.project.Environment[name]; set {
		return value, true
	}
	value := c.service.Environment[name]
	return ptr.Deref(value, ""), value != nil
}

// defaultEnvFiles returns the file .env of a directory, if there is one.
func defaultEnvFiles(dir string) []string {
	path := filepath.Join(dir, dotEnv)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || isDirectory(path) {
		return nil
	}
	return []string{path}
}

// addEnvFiles returns an environment with the further variables of the files. Among the files, a later one wins.
func (b *budget) addEnvFiles(environment types.Mapping, paths []string) (types.Mapping, error) {
	variables := types.Mapping{}
	for _, path := range paths {
		if err := b.readDotEnv(path, variables, environment.Resolve); err != nil {
			return nil, err
		}
	}
	maps.Copy(variables, environment)
	return variables, nil
}

var nameAtEnd = regexp.MustCompile(`(^|\n)[^\n=:]+$`)

// readDotEnv adds the variables of a file with quotes and references to those of the earlier files. A reference gets its value from
// outer, or else from the last line before it that sets the variable, in any of the files.
func (b *budget) readDotEnv(path string, variables types.Mapping, outer dotenv.LookupFn) error {
	text, err := b.readEnvText(path)
	if err != nil {
		return err
	}
	if err := b.spendOnVariables(string(text)); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	lookUp := func(name string) (string, bool) {
		if value, set := outer(name); set {
			return value, true
		}
		return variables.Resolve(name)
	}
	defer hideUnsetNames(path, text)()
	if nameAtEnd.Match(text) { // the parser takes it for a value without a name
		text = append(slices.Clip(text), '\n')
	}
	err = dotenv.ParseWithFormat(bytes.NewReader(text), "", variables, b.counting(lookUp), dotenv.DotEnv)
	if b.exceeded != nil {
		return fmt.Errorf("%s: %w", path, b.exceeded)
	} else if err != nil {
		return syntaxError(path, cmp.Or(errors.Unwrap(err), err))
	}
	return nil
}

// counting accounts for the values that a parser looks up. A parser cannot be stopped, so it gets empty values beyond the limit.
func (b *budget) counting(lookUp dotenv.LookupFn) dotenv.LookupFn {
	return func(name string) (string, bool) {
		value, set := lookUp(name)
		if b.spend(dataBytes, len(value)) != nil {
			return "", true
		}
		return value, set
	}
}

var lineNumber = regexp.MustCompile(`^(invalid utf8 bytes at )?line \d+`)

// syntaxError keeps only the line number of a parser's error, which quotes the file.
func syntaxError(path string, err error) error {
	if required, ok := errors.AsType[*template.MissingRequiredError](err); ok {
		return fmt.Errorf("%s: set the variable %s", path, required.Variable)
	}
	return fmt.Errorf("%s: %s is not of the form NAME=VALUE; check its quotes, spaces and dollar signs", path, cmp.Or(lineNumber.FindString(err.Error()), "a line"))
}

var loneCR = regexp.MustCompile(`\r[^\n]`)

// readEnvText reads an env file of either format, and rejects what the parsers would misread.
func (b *budget) readEnvText(path string) ([]byte, error) {
	data, err := b.readData(path, readLimited)
	if err != nil {
		return nil, err
	}
	text := plaintext.Decode(data)
	switch {
	case loneCR.Match(text):
		return nil, fmt.Errorf("%s has lines that end with only CR: save the file with LF or CRLF line endings", path)
	case bytes.HasPrefix(text, []byte("$ANSIBLE_VAULT;")), bytes.Contains(text, []byte("=ENC[AES256_GCM,")):
		return nil, fmt.Errorf("%s is encrypted with Ansible Vault or SOPS: decrypt it first", path)
	}
	if err := b.spend(envLines, bytes.Count(text, []byte("\n"))); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

var quotedOrPadded = regexp.MustCompile(`^".*"$|^'.*'$|^\s|\s$`)

// warnOfQuotes reports the values of a raw env file that systemd and compose would read differently.
func (c *converter) warnOfQuotes(path string, pairs []string) {
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		if quotedOrPadded.MatchString(value) {
			c.warn("%s: %s: the quotes or spaces around %s are part of its value, as with docker run. If the file is from a unit, remove them",
				c.spell("env_file"), path, name)
		}
	}
}
