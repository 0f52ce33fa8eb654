package convert

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

// argumentPrefix begins the name of a variable that holds an argument with a credential.
const argumentPrefix = "PICKET_ARG_"

// convertProcess sets the variables and the command line, which can refer to variables that the conversion adds.
func (c *converter) convertProcess() {
	c.secretVariables = c.readEnvFiles()
	fromFiles := maps.Clone(c.secretVariables)
	c.convertEnvironment()
	c.convertCommand()
	c.warnOfShellVariables(fromFiles)
	if c.usesNodeName {
		c.container.Env = slices.Insert(c.container.Env, 0, corev1.EnvVar{Name: nodeNameVariable, ValueFrom: nodeName()})
	}
	if len(c.secretVariables) == 0 {
		return
	}
	secret := c.secret(c.name + "-env")
	for _, name := range slices.Sorted(maps.Keys(c.secretVariables)) {
		value := c.secretVariables[name]
		c.warnOfIdentity("env_file", name, value)
		secret.Data[name] = []byte(value)
	}
	name := corev1.LocalObjectReference{Name: secret.Name}
	c.container.EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: name}}}
}

func (c *converter) convertEnvironment() {
	variables := c.service.Environment.Resolve(c.project.Environment.Resolve)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		delete(c.secretVariables, name)
		if variables[name] == nil {
			c.warn("%s: %s is not set on this machine, so the container does not get it", c.spell("environment"), name)
			continue
		}
		c.convertVariable(name, *variables[name])
	}
}

func (c *converter) convertVariable(name, value string) {
	variables := c.variablesOfPair(name, value)
	isPassedOn := len(variables) == 0 && !c.written.HasAny(value, name+"="+value)
	isHidden := isPassedOn || len(variables) > 0
	if (isHidden && isCredential(name, value)) || credentialIn(name+"=", value, variables) != "" {
		c.secretVariables[name] = value
		return
	}
	if isCredential(name, value) {
		c.warn("%s: every user of the fleet can read %s. Move it to an env file, which becomes a Secret", c.spell("environment"), name)
	}
	if isPassedOn && c.project.Environment[name] == value && !isSwitch(value) {
		variables = types.Mapping{name: value}
	}
	c.expose("environment", value, variables)
	if value != "" && nodeTemplate.FindString(value) == value {
		c.container.Env = append(c.container.Env, corev1.EnvVar{Name: name, ValueFrom: nodeName()})
		return
	}
	c.container.Env = append(c.container.Env, corev1.EnvVar{Name: name, Value: c.podText("environment", name, value)})
}

func (c *converter) convertCommand() {
	s := c.service
	c.container.Command, c.container.Args = c.podWords("entrypoint", s.Entrypoint), c.podWords("command", s.Command)
	isEmptyList := s.Entrypoint != nil && len(s.Entrypoint) == 0
	if isEmptyList || slices.Equal(s.Entrypoint, []string{""}) { // it removes the image's entrypoint
		c.container.Command, c.container.Args = c.container.Args, nil
		if len(s.Command) == 0 {
			c.refuse("entrypoint", "an empty entrypoint needs a command; add the image's command")
		}
	}
	if len(c.container.Command) > 0 && c.container.Command[0] == "" {
		c.refuse("entrypoint", "the name of the program is empty; remove the empty first word")
	}
	c.container.WorkingDir, c.container.TTY, c.container.Stdin = s.WorkingDir, s.Tty, s.StdinOpen
}

// podWords converts arguments.
func (c *converter) podWords(key string, words []string) (converted []string) {
	previous := ""
	for i, variables := range c.variablesOfWords(words) {
		word := words[i]
		if name := credentialIn(previous+" ", word, variables); name != "" {
			converted = append(converted, c.hideArgument(name, word))
		} else {
			converted = append(converted, c.podText(key, "an argument", word))
			c.expose(key, word, variables)
			c.warnOfWrittenCredential(key, previous, word)
		}
		previous = word
	}
	return converted
}

func (c *converter) warnOfWrittenCredential(key, previous, word string) {
	if hasWrittenCredential(previous, word) {
		c.warn("%s: every user of the fleet can read the password in the arguments. Pass it in an env file, or as ${NAME} from the "+
			"file .env of a compose project", c.spell(key))
	}
}

var flagName = regexp.MustCompile(`^--?[\w.-]+=`)

// hideArgument moves an argument to the Secret, except for the name of its flag, and returns the argument that refers to it.
func (c *converter) hideArgument(credential, word string) string {
	flag := flagName.FindString(word)
	value, name := word[len(flag):], argumentPrefix+credential
	for n := 2; c.secretVariables[name] != "" && c.secretVariables[name] != value; n++ {
		name = fmt.Sprint(argumentPrefix, credential, "_", n)
	}
	c.secretVariables[name] = value
	return flag + "$(" + name + ")"
}

// podText returns the text of a variable or an argument as a pod needs it. subject names the text in a warning.
func (c *converter) podText(key, subject, text string) string {
	parts := nodeTemplate.Split(text, -1)
	c.warnOfIdentity(key, subject, strings.Join(parts, " "))
	c.usesNodeName = c.usesNodeName || len(parts) > 1
	for i, part := range parts {
		parts[i] = literal(part)
		if i < len(parts)-1 && strings.HasSuffix(part, "$") {
			parts[i] += "$" // otherwise it would escape the reference
		}
	}
	return strings.Join(parts, "$("+nodeNameVariable+")")
}

// literal escapes what a pod would expand: $(NAME) and $$.
func literal(text string) string {
	var escaped strings.Builder
	for i := range len(text) {
		if strings.HasPrefix(text[i:], "$$") || strings.HasPrefix(text[i:], "$(") {
			escaped.WriteByte('$')
		}
		escaped.WriteByte(text[i])
	}
	return escaped.String()
}

var shellVariable = regexp.MustCompile(`^\$\{?(\w+)\}?$`)

// warnOfShellVariables reports an argument such as $ARGS, which systemd would expand. Package manifest reports the variables that are
// not from files.
func (c *converter) warnOfShellVariables(fromFiles types.Mapping) {
	words := slices.Concat(c.service.Entrypoint, c.service.Command)
	if slices.Contains(words, "-c") {
		return
	}
	for _, word := range words {
		match := shellVariable.FindStringSubmatch(word)
		if match == nil {
			continue
		}
		if _, isFromFile := fromFiles[match[1]]; isFromFile || c.isOnHost() {
			c.warn("%s: no shell expands %s, so the program gets this text. Write: sh -c 'exec PROGRAM %[2]s'", c.spell("command"), word)
		}
	}
}
