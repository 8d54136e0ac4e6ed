package state

import (
	"iter"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// userKind describes how the state stores users. A user's id is the user's name.
var userKind = &kind[*warrenv1.User]{
	table: statev1.Table_TABLE_USER,
	name:  "user",
	wrap: func(u *warrenv1.User) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_User{User: u}}
	},
	unwrap: (*statev1.Object).GetUser,
}

// User returns the user with the given name. The users who deploy commits are not stored. They have no
// key, so no certificate belongs to them.
func (s Snapshot) User(name string) *warrenv1.User {
	if stack, is := strings.CutPrefix(name, specs.GitUserPrefix); is {
		return &warrenv1.User{Meta: &warrenv1.Meta{Id: name}, Role: warrenv1.Role_ROLE_STACK_DEPLOYER, Stacks: []string{stack}}
	}
	return userKind.in(s).get(name)
}

// Users iterates over all users by name.
func (s Snapshot) Users() iter.Seq[*warrenv1.User] { return userKind.in(s).all() }
