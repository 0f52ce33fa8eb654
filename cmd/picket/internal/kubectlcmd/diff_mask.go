package kubectlcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/kubectl/pkg/cmd/diff"
	"k8s.io/utils/exec"
	"sigs.k8s.io/yaml"
)

// maskingExec masks Secrets in the two directories of kubectl's diff, before a program compares them. kubectl itself masks neither the
// last-applied annotation, which repeats the values, nor a Secret that --prune would delete.
type maskingExec struct{ exec.Interface }

func (e maskingExec) Command(program string, args ...string) exec.Cmd {
	return maskingCommand{e.Interface.Command(program, args...), args}
}

type maskingCommand struct {
	exec.Cmd
	args []string
}

func (c maskingCommand) Run() error {
	dirs := slices.DeleteFunc(slices.Clone(c.args), func(arg string) bool { return filepath.Base(arg) == arg }) // options have no slash
	if len(dirs) != 2 {
		return fmt.Errorf("cannot find the two directories in %q", c.args)
	}
	files, err := os.ReadDir(dirs[0])
	if err != nil {
		return err
	}
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), "v1.Secret.") {
			continue
		}
		if err := maskSecret(filepath.Join(dirs[0], file.Name()), filepath.Join(dirs[1], file.Name())); err != nil {
			return fmt.Errorf("cannot mask the values of %s: %w", file.Name(), err)
		}
	}
	return c.Cmd.Run()
}

// maskSecret rewrites the two versions of a Secret. They differ afterward only if they differed before.
func maskSecret(livePath, mergedPath string) error {
	live, liveErr := readVersion(livePath)
	merged, mergedErr := readVersion(mergedPath)
	if err := errors.Join(liveErr, mergedErr); err != nil {
		return err
	}
	if merged.Object == nil { // it would be pruned
		masker, err := diff.NewMasker(live, nil)
		if err != nil {
			return err
		}
		live = masker.From().(*unstructured.Unstructured)
	}
	liveMask, mergedMask := "***", "***"
	if lastApplied(live) != lastApplied(merged) {
		liveMask, mergedMask = "*** (before)", "*** (after)"
	}
	return errors.Join(writeVersion(livePath, live, liveMask), writeVersion(mergedPath, merged, mergedMask))
}

func lastApplied(secret *unstructured.Unstructured) string {
	return secret.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
}

// readVersion returns an object without content for a version that does not exist.
func readVersion(path string) (*unstructured.Unstructured, error) {
	secret := &unstructured.Unstructured{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return secret, nil
	} else if err != nil {
		return nil, err
	}
	return secret, yaml.Unmarshal(text, &secret.Object)
}

// writeVersion writes a Secret with a mask in place of its last-applied annotation.
func writeVersion(path string, secret *unstructured.Unstructured, mask string) error {
	if secret.Object == nil {
		return nil
	}
	if lastApplied(secret) != "" {
		annotations := secret.GetAnnotations()
		annotations[corev1.LastAppliedConfigAnnotation] = mask
		secret.SetAnnotations(annotations)
	}
	text, err := yaml.Marshal(secret)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}
