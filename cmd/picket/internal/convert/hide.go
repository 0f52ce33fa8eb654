package convert

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// This file moves the credentials among the variables and arguments of a service into its Secret.

// argumentPrefix begins the name of a variable that holds a credential, to which an argument or another variable refers.
const argumentPrefix = "PICKET_ARG_"

var (
	flagName      = regexp.MustCompile(`^--?[\w.-]+=`)
	bareFlag      = regexp.MustCompile(`^--?[\w.-]+$`)
	notInVariable = regexp.MustCompile(`\W+`)
)

// hideVariable moves the value of a variable to the Secret. A value from outside the service's file is treated as that of an env file. A
// written variable stays an item of the container, which overrides and picket set env can change or remove.
func (c *converter) hideVariable(name, value string, isWritten bool) {
	if isWritten || nodeTemplate.MatchString(value) || notInKey.MatchString(name) {
		reference := c.hideText("environment", name, variableName(name), value)
		c.container.Env = append(c.container.Env, corev1.EnvVar{Name: name, Value: reference})
		return
	}
	c.warnOfIdentity("environment", name, value)
	c.secretVariables[name] = value
}

// hideArgument moves an argument to the Secret, except for the name of its flag, and returns the argument that refers to it.
func (c *converter) hideArgument(key, credential, word string) string {
	flag := flagName.FindString(word)
	return flag + c.hideText(key, "an argument", credential, word[len(flag):])
}

// hideText is podText for a text with a credential. The result has only references: to the Secret, and to the name of the host.
func (c *converter) hideText(key, subject, credential, text string) string {
	parts := c.splitAtHostName(key, subject, text)
	for i, part := range parts {
		if part != "" {
			parts[i] = "$(" + c.addSecretVariable(credential, part) + ")"
		}
	}
	return strings.Join(parts, "$("+nodeNameVariable+")")
}

// addSecretVariable stores a value under a name that no other value has, and returns that name. The container requires the key: without
// it, the daemon would get the reference itself as its password.
func (c *converter) addSecretVariable(credential, value string) string {
	name := argumentPrefix + credential
	for n := 2; c.hiddenTexts[name] != "" && c.hiddenTexts[name] != value; n++ {
		name = fmt.Sprint(argumentPrefix, credential, "_", n)
	}
	if c.hiddenTexts[name] == "" {
		key := &corev1.SecretKeySelector{LocalObjectReference: c.secretOfVariables(), Key: name}
		c.container.Env = append(c.container.Env, corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{SecretKeyRef: key}})
	}
	c.hiddenTexts[name] = value
	return name
}

func (c *converter) secretOfVariables() corev1.LocalObjectReference {
	return corev1.LocalObjectReference{Name: c.name + "-env"}
}

// nameOfArgument names a credential that is written in an argument after its flag. previous is the argument before it.
func nameOfArgument(previous, word string) string {
	return variableName(cmp.Or(flagName.FindString(word), bareFlag.FindString(previous), "URL"))
}

func variableName(text string) string {
	return strings.Trim(notInVariable.ReplaceAllString(strings.ToUpper(text), "_"), "_")
}
