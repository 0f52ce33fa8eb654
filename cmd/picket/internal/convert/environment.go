package convert

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

// convertProcess sets the variables and the command line, which can refer to variables that the conversion adds.
func (c *converter) convertProcess() {
	c.secretVariables = c.readEnvFiles()
	c.hiddenTexts = types.Mapping{}
	fromFiles := maps.Clone(c.secretVariables)
	for _, name := range slices.Sorted(maps.Keys(fromFiles)) {
		if _, isOverridden := c.service.Environment[name]; !isOverridden {
			c.warnOfIdentity("env_file", name, fromFiles[name])
		}
	}

	c.convertEnvironment()
	c.convertCommand()
	c.warnOfShellVariables(fromFiles)
	if c.usesNodeName {
		c.container.Env = slices.Insert(c.container.Env, 0, corev1.EnvVar{Name: nodeNameVariable, ValueFrom: nodeName()})
	}
	c.storeVariables()
}

// storeVariables adds the Secret of the variables, if there are any.
func (c *converter) storeVariables() {
	values := c.hiddenTexts.Clone().Merge(c.secretVariables)
	if len(values) == 0 {
		return
	}
	reference := c.secretOfVariables()
	secret := c.secret(reference.Name)
	for name, value := range values {
		secret.Data[name] = []byte(value)
	}
	if len(c.secretVariables) > 0 {
		c.container.EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: reference}}}
	}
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
	if isCredential(name, value) || credentialIn(name+"=", value, variables) != "" {
		isWritten := len(variables) == 0 && !isPassedOn
		c.hideVariable(name, value, isWritten)
		return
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
		name := credentialIn(previous+" ", word, variables)
		if name == "" && hasWrittenCredential(previous, word) {
			name = nameOfArgument(previous, word)
		}

		if name != "" {
			converted = append(converted, c.hideArgument(key, name, word))
		} else {
			converted = append(converted, c.podText(key, "an argument", word))
			c.expose(key, word, variables)
		}
		previous = word
	}
	return converted
}

// podText returns the text of a variable or an argument as a pod needs it. subject names the text in a warning.
func (c *converter) podText(key, subject, text string) string {
	parts := c.splitAtHostName(key, subject, text)
	for i, part := range parts {
		parts[i] = literal(part)
		if i < len(parts)-1 && strings.HasSuffix(part, "$") {
			parts[i] += "$" // otherwise it would escape the reference
		}
	}
	return strings.Join(parts, "$("+nodeNameVariable+")")
}

// splitAtHostName returns the parts of a text between which each host puts its name.
func (c *converter) splitAtHostName(key, subject, text string) []string {
	parts := nodeTemplate.Split(text, -1)
	c.warnOfIdentity(key, subject, strings.Join(parts, " "))
	c.usesNodeName = c.usesNodeName || len(parts) > 1
	return parts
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
