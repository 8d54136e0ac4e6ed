// Package specflags defines the fields of a service: their flags, help, place in a ServiceSpec, and
// text format.
//
// The file fields.go contains the only list of fields. The flags of `service create` and `service
// update`, the output of `service describe`, shell completion and the flags that errors of the API
// name all come from this list. Other code that reads settings of a service uses the same
// definitions: Lookup("limit-memory").Set(spec, "512m").
//
// Flags have the names, units and formats of `docker service` if the meaning is the same. The
// package checks the format of values, and flags that exclude each other. internal/model/specs finds
// values that cannot work on any node. Managers check everything else.
//
// Start reading at Field, then the list in fields.go, then Create.Spec and Update.Apply.
package specflags
