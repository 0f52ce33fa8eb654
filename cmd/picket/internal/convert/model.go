package convert

import (
	"fmt"
	"maps"
	"slices"
)

// checkModel checks a project that compose-go has merged, before compose-go splits its commands and searches its dependencies for a cycle.
func (r *Result) checkModel(model map[string]any) error {
	for _, section := range serviceSections {
		if err := r.checkCommands(section, model[section]); err != nil {
			return err
		}
	}
	services := mappingOf(model["services"])
	counter, total := chainCounter{services, map[string]int{}}, 0
	for _, name := range slices.Sorted(maps.Keys(services)) {
		total += counter.from(name)
		if err := dependencies.check(total); err != nil {
			return fmt.Errorf("services.%s: %w", name, err)
		}
	}
	return nil
}

// checkCommands checks and records the commands that are one string, also those of hooks. Splitting takes quadratic time for each word.
func (r *Result) checkCommands(field string, value any) error {
	items, _ := value.([]any)
	for _, item := range items {
		if err := r.checkCommands(field, item); err != nil {
			return err
		}
	}
	fields := mappingOf(value)
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		text, isString := fields[key].(string)
		isCommand := key == "command" || key == "entrypoint"
		if !isString || !isCommand {
			if err := r.checkCommands(field+"."+key, fields[key]); err != nil {
				return err
			}
			continue
		}
		if err := commandBytes.check(len(text)); err != nil {
			return fmt.Errorf("%s.%s: %w", field, key, err)
		}
		if err := r.spend(commandsBytes, len(text)); err != nil {
			return fmt.Errorf("%s.%s: %w", field, key, err)
		}
		r.commands.Insert(text)
	}
	return nil
}

// chainCounter counts the chains of dependencies, each of which compose-go follows.
type chainCounter struct {
	services map[string]any
	counts   map[string]int
}

// from returns the number of chains that begin at a service. It stops counting above the limit.
func (c chainCounter) from(name string) int {
	if count, ok := c.counts[name]; ok {
		return count
	}
	c.counts[name] = 0 // it ends a cycle, which compose-go reports
	count := 0
	for other := range mappingOf(mappingOf(c.services[name])["depends_on"]) {
		count = min(count+1+c.from(other), dependencies.most+1)
	}
	c.counts[name] = count
	return count
}
