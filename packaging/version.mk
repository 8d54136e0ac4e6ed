# Which version a build has. The Makefile includes this file.

# The same commit and Go give the same binaries: the only date in them is the commit's, and its name
# is as long in each clone.
VERSION  := $(shell git describe --tags --always --abbrev=12 --dirty --match 'v[0-9]*' 2>/dev/null || echo unknown)
COMMIT   := $(shell git rev-parse HEAD 2>/dev/null || echo unknown)
DATE     := $(shell git log -1 --format=%cI 2>/dev/null || echo unknown)
IDENTITY := github.com/cuemby/warren/internal/version
LDFLAGS  := -s -w -X $(IDENTITY).Version=$(VERSION) -X $(IDENTITY).Commit=$(COMMIT) -X $(IDENTITY).Date=$(DATE)
# Packages that are made where there is no git are of that time.
COMMIT_TIME = $(if $(filter unknown,$(DATE)),@0,$(DATE))
