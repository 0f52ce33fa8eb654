package convert

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"
)

const (
	// defaultMode is the mode of a mounted file. It does not depend on the umask of this machine, so all users deploy the same template.
	defaultMode int32 = 0o644
	// executableMode is the mode of a file that is executable on this machine.
	executableMode int32 = 0o755
	ownersBits     int32 = 0o700
)

// maxFiles limits a mounted directory. Each file is an item of a list.
const maxFiles = 5000

var errTooLarge = fmt.Errorf("a ConfigMap or Secret holds at most 1 MiB in %d files", maxFiles)

const useNamedVolume = "use a named volume: write NAME:/PATH, and in a compose file also add NAME to the top-level key volumes"

// localPath returns the path on this machine of a file that the service names.
func (c *converter) localPath(name string) string { return pathIn(c.project.WorkingDir, name) }

// localFile is a file of this machine.
type localFile struct {
	source  string // as the service names it
	name    string // in the volume
	content []byte
	mode    *int32 // nil for the default
	private bool   // only its owner can read it
}

func (c *converter) readLocalFile(source, name string) (localFile, error) {
	info, err := os.Stat(c.localPath(source))
	if err != nil {
		return localFile{}, err
	}
	file := localFile{source: source, name: name, private: info.Mode()&0o044 == 0}
	if info.Mode()&0o100 != 0 {
		file.mode = new(executableMode)
	}
	file.content, err = c.readData(c.localPath(source), readRegular)
	return file, err
}

// restrict keeps a private file private, and returns the owner that it then needs. The conversion knows that owner only if the service
// names its user.
func (c *converter) restrict(file *localFile) (owner *int64) {
	user := c.container.SecurityContext.RunAsUser
	if !file.private || user == nil {
		return nil
	}
	file.mode = new(ptr.Deref(file.mode, defaultMode) & ownersBits)
	return user
}

func (c *converter) readLocalDirectory(source string) (files []localFile, err error) {
	size := 0
	err = fs.WalkDir(os.DirFS(c.localPath(source)), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		} else if entry.IsDir() {
			return c.spend(dataFiles, 1)
		}
		file, err := c.readLocalFile(filepath.Join(source, name), name)
		files, size = append(files, file), size+len(file.content)
		if size > corev1.MaxSecretSize || len(files) > maxFiles {
			return errTooLarge
		}
		return err
	})
	if err == nil && size == 0 {
		err = errors.New("it is empty")
	}
	return files, err
}

var confidentialPath = regexp.MustCompile(`(^|/)(\.env\.[^/]*$|\.git/)|\.env$`)

// findConfidentialFiles records the env files of the services, and the files of the project's secrets.
func (r *Result) findConfidentialFiles(project *types.Project, services []types.ServiceConfig) {
	paths := sets.New[string]()
	for _, service := range services {
		for _, envFile := range service.EnvFiles {
			paths.Insert(envFile.Path)
		}
	}
	for _, secret := range project.Secrets {
		paths.Insert(secret.File)
	}
	for path := range paths {
		r.markConfidential(pathIn(project.WorkingDir, path))
	}
}

func (r *Result) markConfidential(path string) {
	if info, err := os.Stat(path); err == nil { // a missing file cannot be mounted
		r.confidential[info.Size()] = append(r.confidential[info.Size()], info)
	}
}

// isConfidential reports whether the project may keep passwords in a file: it is private, an env file, the file of a secret, or a file of Git.
func (c *converter) isConfidential(file localFile) bool {
	if file.private || confidentialPath.MatchString(filepath.ToSlash(file.source)) {
		return true
	}
	info, err := os.Stat(c.localPath(file.source))
	return err == nil && slices.ContainsFunc(c.confidential[info.Size()], func(other fs.FileInfo) bool { return os.SameFile(info, other) })
}

// mountRelative mounts a file or a directory of this machine from a ConfigMap, or from a Secret if it has a confidential file.
func (c *converter) mountRelative(mount corev1.VolumeMount, source string) {
	mountLocal, report := c.mountFile, c.note
	if isDirectory(c.localPath(source)) {
		mountLocal, report = c.mountDirectory, c.warn // a writable directory often has a daemon's state
	}
	if !mount.ReadOnly {
		report("all hosts get the same copy of %s, and %s is read-only. For data that the daemon writes, %s", source, mount.MountPath, useNamedVolume)
	}
	mount.ReadOnly = false // such a volume always is
	if err := mountLocal(mount, source); err != nil {
		c.refuse("volumes", "%s cannot become a ConfigMap: %v. For data that the daemon writes, %s", source, err, useNamedVolume)
	}
}

func (c *converter) mountFile(mount corev1.VolumeMount, source string) error {
	file, err := c.readLocalFile(source, filepath.Base(source))
	if err != nil {
		return err
	}
	store := c.store(c.name, c.isConfidential(file))
	mount.SubPath = putFile(store, file.name, file.content)
	owner := c.restrict(&file)
	c.mount(mount, store.subject(), store.volume(nil, file.mode, owner))
	return nil
}

func (c *converter) mountDirectory(mount corev1.VolumeMount, source string) error {
	files, err := c.readLocalDirectory(source)
	if err != nil {
		return err
	}
	subject, isConfidential := dnsLabel(path.Base(mount.MountPath)), slices.ContainsFunc(files, c.isConfidential)
	store := c.store(unusedName(c.name+"-"+subject, func(name string) bool { return c.hasStore(name, isConfidential) }), isConfidential)
	var items []corev1.KeyToPath
	var owner *int64
	for _, file := range files {
		owner = cmp.Or(c.restrict(&file), owner)
		items = append(items, corev1.KeyToPath{Key: putFile(store, file.name, file.content), Path: file.name, Mode: file.mode})
	}
	if !slices.ContainsFunc(items, func(i corev1.KeyToPath) bool { return i.Key != i.Path || i.Mode != nil }) {
		items = nil
	}
	c.mount(mount, subject, store.volume(items, nil, owner))
	return nil
}

// mountDeclared mounts an item of the keys configs and secrets.
func (c *converter) mountDeclared(key string, ref types.FileReferenceConfig, declared types.FileObjectConfig) {
	c.reportDeclared(declaredFile, key, ref.Source, declared)
	file, err := c.readDeclared(declared)
	if err != nil {
		c.refuse(key, "%s: %v", ref.Source, err)
		return
	}
	if ref.GID != "" && ref.GID != "0" {
		c.refuse(key, "%s: remove gid; the file's group is root", ref.Source)
	}
	owner := c.userID(key, ref.UID)
	if ref.Mode == nil && owner == nil {
		owner = c.restrict(&file)
	}
	if ref.Mode != nil {
		file.mode = new(int32(*ref.Mode))
	}
	target, isSecret := cmp.Or(ref.Target, ref.Source), key == "secrets"
	if isSecret && !path.IsAbs(target) {
		target = path.Join("/run/secrets", target)
	}
	store := c.store(c.name, isSecret || c.hasCredentials(declared, file))
	mount := corev1.VolumeMount{MountPath: path.Join("/", target), SubPath: putFile(store, ref.Source, file.content)}
	c.mount(mount, store.subject(), store.volume(nil, file.mode, owner))
}

// hasCredentials reports whether a config belongs in a Secret.
func (c *converter) hasCredentials(declared types.FileObjectConfig, file localFile) bool {
	switch {
	case declared.File != "":
		return c.isConfidential(file)
	case declared.Environment != "":
		return isCredential(declared.Environment, string(file.content))
	}
	variables := c.variablesOf("", declared.Content)
	if credentialIn("", declared.Content, variables) != "" {
		return true
	}
	c.expose("configs", declared.Content, variables)
	return false
}

func (c *converter) readDeclared(declared types.FileObjectConfig) (localFile, error) {
	switch {
	case bool(declared.External) || declared.Driver != "" || declared.TemplateDriver != "":
		return localFile{}, errors.New("only Docker has its content; use file, content or environment")
	case declared.File != "":
		return c.readLocalFile(declared.File, "")
	case declared.Environment == "":
		return localFile{content: []byte(declared.Content)}, c.spend(dataBytes, len(declared.Content))
	}
	value, set := c.project.Environment.Resolve(declared.Environment)
	if !set {
		return localFile{}, fmt.Errorf("set the variable %s", declared.Environment)
	}
	return localFile{content: []byte(value)}, c.spend(dataBytes, len(value))
}
