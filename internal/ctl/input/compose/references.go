package compose

import (
	"os"
	"path/filepath"
	"strings"
)

// references reads the files that a file includes or extends, and adds what they define.
func (r *reader) references(f *file) {
	for _, service := range f.root.at("services").children() {
		f.root.keys["services"].keys[service] = r.extended(f, service, 0)
	}
	if f.root.at("include") == nil {
		return
	}
	for _, item := range f.root.at("include").items {
		paths, dir, variables := []*entry{item}, "", f.variables
		var files, envFiles []string
		var included *entry // the files of this item, of which later ones override earlier ones
		if item.keys != nil {
			if paths = item.keys["path"].list(); len(paths) == 0 {
				continue
			}
			if chosen, ok := item.at("project_directory").string(); ok {
				dir = r.abs(f.dir, chosen)
			}
		}
		for i, p := range paths {
			name, ok := p.string()
			if !ok {
				continue
			}
			path := r.abs(f.dir, name)
			if _, err := os.Stat(path); err != nil {
				r.problem(p.Position, "%s: %s", name, r.missingReference(name, path))
				p.remove()
				continue
			}
			files = append(files, path)
			if i == 0 && dir == "" {
				dir = filepath.Dir(path)
			}
			if i == 0 {
				if item.at("env_file") != nil {
					for _, env := range item.keys["env_file"].list() {
						if file, ok := env.string(); ok && file != "/dev/null" {
							envFiles = append(envFiles, r.abs(f.dir, file))
						}
					}
				} else if env := filepath.Join(dir, ".env"); r.isPresent(env) {
					envFiles = append(envFiles, env)
				}
				variables = r.readVariables(variables, envFiles...)
			}
			if file := r.read(r.relative(path), path, dir, variables); file != nil && file.root != nil {
				included = included.overridden(file.root)
			}
		}
		f.root = f.root.over(included)
		r.links = append(r.links, r.linkIncluded(item, files, dir, envFiles))
	}
}

// missingReference returns the error text for a missing file that `include` or `extends` names.
func (r *reader) missingReference(name, path string) string {
	if strings.Contains(name, "://") {
		return "Warren reads only local files: download it first"
	}
	return r.missing(path, "")
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// extended returns the service with this name. If the service has the key extends, the result also
// contains what the service inherits.
func (r *reader) extended(f *file, name string, depth int) *entry {
	service := f.root.at("services", name)
	extends := service.at("extends")
	if extends == nil || depth > 50 { // compose-go reports cycles
		return service
	}
	base, from := extends, f
	if extends.keys != nil {
		base = extends.keys["service"]
		if path, ok := extends.at("file").string(); ok {
			path = r.abs(f.dir, path)
			if _, err := os.Stat(path); err != nil {
				r.problem(extends.keys["file"].Position, "%s: %s", r.relative(path), r.missingReference(path, path))
				extends.remove()
				return service
			}
			r.links = append(r.links, linkExtended(extends.keys["file"], path))
			if from = r.read(r.relative(path), path, filepath.Dir(path), f.variables); from == nil || from.root == nil {
				return service
			}
		}
	}
	other, ok := base.string()
	if !ok {
		return service
	}
	if from.root.at("services", other) == nil {
		r.problem(base.Position, "the service %s extends %s, which does not exist in %s", name, other, from.name)
		extends.remove()
		return service
	}
	merged := service.over(r.extended(from, other, depth+1))
	merged.keys["extends"] = extends // not merged with the same key of the other service
	return merged
}
