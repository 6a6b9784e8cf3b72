// Package hook gives the add-ons and the command the few functions of the packages skiff and bulk
// that they need and that are not public API.
//
// The functions come in sets, one type for each subject. The type parameters of a set stand for the
// types of the same names in those packages, which this package cannot import:
//
//	func init() { hook.Register(hook.TTLs[*DB, Change]{...}) }   // in package skiff
//	var ttlHooks = hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]() // in an add-on
package hook

import "reflect"

// registered holds the sets by their types. It needs no lock, because only init functions write it.
var registered = map[reflect.Type]any{}

// Register makes a set available to [Get]. Only an init function may call it.
func Register[Set any](set Set) { registered[reflect.TypeFor[Set]()] = set }

// Get returns a registered set, and panics if there is none of that type. A package that names the
// set's type arguments imports the package that registers it, and so is initialized after that.
func Get[Set any]() Set { return registered[reflect.TypeFor[Set]()].(Set) }
