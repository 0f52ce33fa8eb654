package checkcmd

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// fileFlags are kubectl's flags, other than -f and -k, that name files. The value is true if such a file is YAML or JSON.
var fileFlags = map[string]bool{"from-file": false, "from-env-file": false, "cert": false, "key": false, "patch-file": true, "custom": true}

func hasFileFlag(cmd *cobra.Command) bool {
	for name := range fileFlags {
		if cmd.Flags().Lookup(name) != nil {
			return true
		}
	}
	return false
}

// checkFileFlags applies the limits of input to the files of fileFlags.
func (c *inputCheck) checkFileFlags(cmd *cobra.Command) error {
	for name := range fileFlags {
		if !cmd.Flags().Changed(name) {
			continue
		}
		if err := c.checkFileFlag(cmd, cmd.Flags().Lookup(name)); err != nil {
			return err
		}
	}
	return nil
}

func (c *inputCheck) checkFileFlag(cmd *cobra.Command, flag *pflag.Flag) error {
	list, isList := flag.Value.(pflag.SliceValue)
	if !isList {
		path, err := c.checkFileValue(cmd, flag.Name, flag.Value.String())
		if err != nil {
			return err
		}
		return flag.Value.Set(path)
	}

	values := list.GetSlice()
	for i := range values {
		var err error
		values[i], err = c.checkFileValue(cmd, flag.Name, values[i])
		if err != nil {
			return err
		}
	}
	return list.Replace(values)
}

// checkFileValue returns the value with which the command can still read the file.
func (c *inputCheck) checkFileValue(cmd *cobra.Command, flag, value string) (string, error) {
	if flag == "from-file" {
		return c.checkFileSource(cmd, value)
	}
	data, readable, err := c.readAhead(value)
	if err == nil && fileFlags[flag] {
		err = cli.CheckDocuments(value, data)
	}
	return readable, err
}

// checkFileSource is checkFileValue for --from-file, which names a file with an optional key, or a directory.
func (c *inputCheck) checkFileSource(cmd *cobra.Command, source string) (string, error) {
	key, path := splitFileSource(source)
	if !isStream(path) {
		return source, checkSizes(path)
	}

	_, readable, err := c.readAhead(path)
	hasFixedKey := cmd.Name() == "docker-registry" && source == path
	if hasFixedKey {
		return readable, err
	}
	return key + "=" + readable, err
}

// checkSizes checks the size of a file, or of each regular file in a directory.
func checkSizes(path string) error {
	entries, _ := os.ReadDir(path) // fails for a file
	for _, entry := range entries {
		if !entry.Type().IsRegular() { // kubectl skips it
			continue
		}
		if err := cli.CheckFileSize(filepath.Join(path, entry.Name())); err != nil {
			return err
		}
	}
	return cli.CheckFileSize(path)
}

// splitFileSource splits KEY=PATH. Without a key, the file's name is the key.
func splitFileSource(source string) (key, path string) {
	key, path, hasKey := strings.Cut(source, "=")
	if !hasKey {
		return filepath.Base(source), source
	}
	return key, path
}
