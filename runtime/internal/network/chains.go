package network

import (
	"regexp"
	"strings"
)

// filterChains has the rules of the table filter by chain, as iptables lists them. Each rule begins with its chain.
type filterChains map[string][]string

func parseChains(listing string) filterChains {
	chains := filterChains{}
	for line := range strings.SplitSeq(listing, "\n") {
		if rule, ok := strings.CutPrefix(line, "-A "); ok {
			chain, _, _ := strings.Cut(rule, " ")
			chains[chain] = append(chains[chain], rule)
		}
	}
	return chains
}

// hostRule is what picket needs to know about a rule of another program.
type hostRule struct {
	selects bool   // it has a condition, so it may skip a packet
	target  string // a verdict or a chain; "" if the rule only counts
}

// ruleWord matches a word of a listed rule. Quoted text is one word.
var ruleWord = regexp.MustCompile(`"(?:\\.|[^"\\])*"|\S+`)

// parseRule relies on the order in which iptables lists a rule: the chain, the conditions and comments, the target, and the options of the
// target. iptables omits the counters, and conditions such as "-s 0.0.0.0/0" that are the default.
func parseRule(listed string) (rule hostRule) {
	words := ruleWord.FindAllString(listed, -1)
	for i := 1; i+1 < len(words); i++ {
		option := words[i]
		value := words[i+1]

		switch {
		case option == "-j", option == "-g":
			rule.target = value
			return rule
		case option == "-m" && value == "comment", option == "--comment":
			i++ // skips the value
		default:
			rule.selects = true
		}
	}
	return rule
}

// ruleEffect is how much traffic a rule refuses.
type ruleEffect int

const (
	refusesNothing ruleEffect = iota
	refusesSome               // a restriction
	refusesTheRest            // a policy
)

// ufwChain matches the chains that have the rules of ufw's user. ufw keeps its default policy in a later chain.
var ufwChain = regexp.MustCompile(`^ufw6?-(before|after)-forward$`)

// effectOf follows jumps to other chains. The kernel accepts no loop.
func (c filterChains) effectOf(rule hostRule) ruleEffect {
	var effect ruleEffect
	switch {
	case ufwChain.MatchString(rule.target):
		effect = refusesSome
	case rule.target == "DROP", rule.target == "REJECT":
		effect = refusesTheRest
	default:
		effect = c.effectOfChain(rule.target)
	}

	if rule.selects {
		return min(effect, refusesSome)
	}
	return effect
}

// effectOfChain returns refusesNothing for a target that is no chain, such as LOG.
func (c filterChains) effectOfChain(chain string) (effect ruleEffect) {
	for _, listed := range c[chain] {
		rule := parseRule(listed)
		endsChain := !rule.selects && (rule.target == "RETURN" || rule.target == "ACCEPT")
		if endsChain {
			break
		}
		effect = max(effect, c.effectOf(rule))
	}
	return effect
}
