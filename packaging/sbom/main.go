// Command sbom prints the components of a release in the format CycloneDX 1.6: the Go modules that are
// linked into the programs, and the npm packages in the dashboard.
//
//	sbom VERSION PACKAGE-LOCK PROGRAM...
package main

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

type component struct {
	Type    string `json:"type"`
	Ref     string `json:"bom-ref"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl,omitempty"`
}

type dependency struct {
	Ref       string   `json:"ref"`
	DependsOn []string `json:"dependsOn"`
}

// inventory has the components, and the components that each one contains, by their references.
type inventory struct {
	components map[string]component
	contains   map[string][]string
}

func (i inventory) add(parent string, c component) {
	i.components[c.Ref] = c
	if !slices.Contains(i.contains[parent], c.Ref) {
		i.contains[parent] = append(i.contains[parent], c.Ref)
	}
}

// library returns a component with a package URL, by which scanners look up its vulnerabilities.
func library(ecosystem, name, version string) component {
	escape := strings.NewReplacer("@", "%40", "+", "%2B").Replace
	purl := "pkg:" + ecosystem + "/" + escape(name) + "@" + escape(version)
	return component{"library", purl, name, version, purl}
}

func (i inventory) addProgram(file, version string) error {
	info, err := buildinfo.ReadFile(file)
	if err != nil {
		return err
	}
	name := path.Base(info.Path)
	if name == "restic" {
		version = info.Main.Version
		i.add(name, library("golang", info.Main.Path, version))
	}
	i.add("warren", component{"application", name, name, version, ""})
	i.add(name, library("golang", "stdlib", strings.TrimPrefix(info.GoVersion, "go")))
	for _, module := range info.Deps {
		if module.Replace != nil {
			module = module.Replace
		}
		i.add(name, library("golang", module.Path, module.Version))
	}
	return nil
}

func (i inventory) addDashboard(lockFile, version string) error {
	text, err := os.ReadFile(lockFile) //nolint:gosec // the caller names the file
	if err != nil {
		return err
	}
	var lock struct {
		Packages map[string]struct {
			Version string
			Dev     bool
		}
	}
	if err := json.Unmarshal(text, &lock); err != nil {
		return fmt.Errorf("%s: %w", lockFile, err)
	}
	for _, program := range []string{"warrenctl", "warren-manager"} {
		i.add(program, component{"application", "dashboard", "warren-dashboard", version, ""})
	}
	for folder, p := range lock.Packages {
		if parts := strings.Split(folder, "node_modules/"); len(parts) > 1 && !p.Dev {
			i.add("dashboard", library("npm", parts[len(parts)-1], p.Version))
		}
	}
	return nil
}

func run(version, lockFile string, programs []string) error {
	i := inventory{map[string]component{}, map[string][]string{}}
	for _, file := range programs {
		if err := i.addProgram(file, version); err != nil {
			return err
		}
	}
	if err := i.addDashboard(lockFile, version); err != nil {
		return err
	}
	var dependencies []dependency
	for _, ref := range slices.Sorted(maps.Keys(i.contains)) {
		dependencies = append(dependencies, dependency{ref, slices.Sorted(slices.Values(i.contains[ref]))})
	}
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetIndent("", "  ")
	return encoder.Encode(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1,
		"metadata":     map[string]any{"component": component{"application", "warren", "warren", version, ""}},
		"components":   slices.SortedFunc(maps.Values(i.components), func(a, b component) int { return strings.Compare(a.Ref, b.Ref) }),
		"dependencies": dependencies,
	})
}

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: sbom VERSION PACKAGE-LOCK PROGRAM...")
		os.Exit(2) //nolint:forbidigo // this is main
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}
