// Package volumes stores the node's volumes: folders that are mounted into containers and survive
// them.
//
// Start with Store. An anonymous volume belongs to a task: all attempts of the task use the same
// volume, and it is removed with the task. A named volume (named.go) exists until a user deletes it.
// Some named volumes stand for the folders of Compose files (folders.go and nodepaths.go).
// The restore of a stack first writes new files beside the present ones (staging.go, restores.go).
// The package knows neither images nor containers: the caller fills a new volume and mounts it.
package volumes
