# Which version a build has. The Makefile includes this file.

# The same commit and Go give the same binaries: the only date in them is the commit's.
identity := $(or $(shell ./packaging/identity.sh),$(error the version is unknown))
VERSION  := $(word 1,$(identity))
COMMIT   := $(word 2,$(identity))
DATE     := $(word 3,$(identity))
IDENTITY := github.com/cuemby/warren/internal/version
LDFLAGS  := -s -w -X $(IDENTITY).Version=$(VERSION) -X $(IDENTITY).Commit=$(COMMIT) -X $(IDENTITY).Date=$(DATE)
# The time of the files in packages.
COMMIT_TIME = $(if $(filter unknown,$(DATE)),@0,$(DATE))
