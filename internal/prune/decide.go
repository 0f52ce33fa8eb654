package prune

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Input is all that Decide needs.
type Input struct {
	// Doors are all doors of the fleet, reachable or not. The first is the door that decides.
	Doors []Door
	// Stored has the existing objects among those that the doors have dropped.
	Stored map[Ref]Stored
	// Uses lists the objects that each DaemonSet, Job, bare pod and Service depends on, directly or indirectly.
	Uses map[Ref][]Ref

	AllowEmpty bool
	// Quiet is how long all directories must have been unchanged.
	Quiet time.Duration
}

// Door is a door with its answer.
type Door struct {
	Name string
	// Inventory is nil if the door has not answered. Then Error has the cause.
	Inventory *Inventory
	Error     string
}

// Stored is the state of an existing object.
type Stored struct {
	Birth   uint64
	Content string // see Dropped
	// ByHand means that a user or a tool, not a file, has applied the object's manifest.
	ByHand     bool
	Unreadable bool
}

// Decide returns the objects to delete, those to keep, and what blocks the deletion. The objects are sorted.
func Decide(in Input) Result {
	result, candidates := NewResult(), findCandidates(in)
	refs := slices.SortedFunc(maps.Keys(candidates), compareRefs)
	users := findUsers(in.Uses, candidates)
	for _, ref := range refs {
		c := candidates[ref]
		if user, used := users[ref]; used && c.Reason == "" {
			c.Reason, c.Message = InUse, user.String()+" still uses it"
			if strings.HasSuffix(ref.Kind, "RoleBinding") {
				c.Command = deleteCommand(ref) + "  # only to revoke the permissions of running pods"
			}
		}
		if c.Reason == "" {
			result.Objects = append(result.Objects, c.Object)
		} else {
			result.Kept = append(result.Kept, c)
		}
	}
	for _, door := range in.Doors {
		if b := findBlocker(in, door, len(result.Objects) > 0); b.Reason != "" {
			b.Host = door.Name
			result.Blockers = append(result.Blockers, b)
		}
	}
	return result
}

func compareRefs(a, b Ref) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
}

// findCandidates returns the existing objects that a door has dropped. The Reason is empty unless the object itself forbids its deletion.
func findCandidates(in Input) map[Ref]Kept {
	files, unchanged, definedOn := map[Ref]string{}, map[Ref]bool{}, map[Ref]string{}
	for _, door := range in.Doors {
		if door.Inventory == nil {
			continue
		}
		for _, ref := range door.Inventory.Defined {
			definedOn[ref] = cmp.Or(definedOn[ref], door.Name)
		}
		for _, d := range door.Inventory.Dropped {
			if now, exists := in.Stored[d.Ref]; exists && now.Birth == d.Birth {
				files[d.Ref] = cmp.Or(files[d.Ref], d.File)
				unchanged[d.Ref] = unchanged[d.Ref] || now.Content == d.Content
			}
		}
	}
	candidates := map[Ref]Kept{}
	for ref, file := range files {
		c := Kept{Object: Object{Ref: ref, File: file}}
		switch now := in.Stored[ref]; {
		case definedOn[ref] != "":
			c.Reason, c.Message = StillInFile, "a file on "+definedOn[ref]+" still defines it"
		case now.Unreadable:
			c.Reason, c.Message, c.Command = Unreadable, "this door cannot read it", "picket status"
		case now.ByHand || !unchanged[ref]:
			c.Reason, c.Message, c.Command = ChangedByHand, "a different manifest was applied to it manually or by a tool such as Helm", deleteCommand(ref)
		case ref.Kind == "Namespace":
			c.Reason, c.Message, c.Command = Namespace, "namespaces are never pruned", deleteCommand(ref)+"  # also deletes everything in it"
		}
		candidates[ref] = c
	}
	return candidates
}

// findUsers returns one user of each object that is used. Users that are deleted themselves do not count.
func findUsers(uses map[Ref][]Ref, candidates map[Ref]Kept) map[Ref]Ref {
	users := map[Ref]Ref{}
	for _, user := range slices.Backward(slices.SortedFunc(maps.Keys(uses), compareRefs)) {
		if c, dropped := candidates[user]; dropped && c.Reason == "" {
			continue
		}
		for _, ref := range uses[user] {
			users[ref] = user
		}
	}
	return users
}

func deleteCommand(ref Ref) string {
	command := "picket delete " + strings.ToLower(ref.Kind) + "/" + ref.Name
	if ref.Namespace != "" && ref.Namespace != "default" {
		command += " -n " + ref.Namespace
	}
	return command
}

// findBlocker returns why a door's answer does not prove which objects are in no file. The Reason is empty if it does. An
// emptied or recently changed directory only matters if there is something to delete.
func findBlocker(in Input, door Door, deletes bool) Blocker {
	blocker := func(reason, message, command string) Blocker {
		return Blocker{Reason: reason, Message: message, Command: command}
	}
	switch inv := door.Inventory; {
	case inv == nil:
		return blocker(DoorUnreachable, "cannot get the list of files from this door: "+door.Error,
			"picket delete node "+door.Name+"  # only if the host is permanently gone; otherwise start it")
	case inv.Missing:
		return blocker(DirectoryMissing, inv.Directory+" does not exist", "ls -ld "+inv.Directory+"  # on "+door.Name+", and mount or restore it")
	case inv.Error != "":
		return blocker(InvalidFiles, inv.Error, "picketd check  # on "+door.Name+", and correct the files")
	case inv.Truncated:
		return blocker(TooManyObjects, fmt.Sprintf("the files in %s define more than %d objects: remove the files of deleted objects", inv.Directory, MaxObjects), "")
	case deletes && len(inv.Defined) == 0 && len(inv.Dropped) > 0 && !in.AllowEmpty && !inv.Changing:
		return blocker(DirectoryEmpty, "no manifest is left in "+inv.Directory, "picket prune --allow-empty  # only if you removed them on purpose")
	case inv.Changing || (deletes && inv.Quiet < in.Quiet):
		return blocker(DirectoryChanging, "the files in "+inv.Directory+" are still changing", "picket prune  # when they are complete")
	case deletes && differs(in.Doors[0].Inventory, inv):
		return blocker(DoorsDiffer, "its objects differ from those on "+in.Doors[0].Name+": a change has not been replicated yet", "picket status")
	}
	return Blocker{}
}

func differs(own, other *Inventory) bool {
	if own == nil || own.Objects == "" {
		return false
	}
	agreeInEffect := own.InEffect != "" && own.InEffect == other.InEffect
	return own.Objects != other.Objects && !agreeInEffect
}

// FindMoved returns the dropped objects that a file on another door defines.
func FindMoved(dropped []Dropped, others []Door) map[Dropped]bool {
	moved := map[Dropped]bool{}
	for _, door := range others {
		inv := door.Inventory
		if inv == nil || inv.Missing || inv.Changing {
			continue
		}
		defined := map[Ref]bool{}
		for _, ref := range inv.Defined {
			defined[ref] = true
		}
		for _, d := range inv.Dropped { // a scan that is in progress has dropped it
			delete(defined, d.Ref)
		}
		for _, d := range dropped {
			if defined[d.Ref] {
				moved[d] = true
			}
		}
	}
	return moved
}
