package agent

// ImageSources returns a text for each source of registry mirrors and logins that this host uses, and the problems of their files.
func (c Config) ImageSources() (inUse []string, problems []error) {
	return c.runtimeConfig(nil).ImageSources()
}
