# iwx: build, test, install. See CONTRIBUTING.md.

PREFIX     ?= /usr/local
DESTDIR    ?=
SBINDIR    ?= $(PREFIX)/sbin
LIBEXECDIR ?= $(PREFIX)/libexec/iwx
MANDIR     ?= $(PREFIX)/share/man
UNITDIR    ?= /usr/lib/systemd/system
ZSHDIR     ?= /usr/share/zsh/vendor-completions
BIN        ?= bin
DIST       ?= dist
override VERSION := $(or $(VERSION),$(shell ./packaging/version))

TOOLS   := iwx-account iwx-backup iwx-cluster-setup iwx-database iwx-dns iwx-lb iwx-mail iwx-metrics iwx-node iwx-queue iwx-queued iwx-site iwx-standby
GO      ?= go
LDFLAGS := -s -w $(VERSION:%=-X iwx/lib/sys/suite.Version=%)
NFPM    := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1
export CGO_ENABLED ?= 0

# The same flags for every build, whatever else GOFLAGS has: with different ones, Go compiles every package again, and
# without -trimpath it also does so in each clone.
override GOFLAGS := $(filter-out -trimpath -buildvcs=%,$(GOFLAGS)) -trimpath -buildvcs=false
export GOFLAGS

# All times in the packages, and the date of the manual: the same commit gives the same bytes.
export SOURCE_DATE_EPOCH ?= $(shell test -e .git && git log -1 --format=%ct 2>/dev/null || date -r packaging/changelog +%s)

.PHONY: build prepare check check-services repeat check-all check-lab check-lab-bare vet staticcheck test test-slow race race-all histories bench bench-hostile bench-large bench-backups bench-migration bench-mail bench-lb bench-quick quick-queue quick-lb demo demo-svg lab lab-image lab-upgrade smoke lab-shell metrics install install-el packages repo dist later clean

build:
	$(GO) build -ldflags '$(LDFLAGS)' -o $(BIN)/ ./cmd/...

# The compiler, the linker and the analysers spend much of their time collecting garbage. Trade some memory for that.
LESS_GC := GOGC=400 GOMEMLIMIT=2GiB

# The tiers of the tests; see testscripts/README.md. AREA=mail limits a tier to one area.
SUITE = $(LESS_GC) $(GO) run ./testscripts/run/suite -area '$(AREA)' -repeat '$(or $(REPEAT),0)'

# The quick tier needs only Go and make.
check: vet
	@$(SUITE) quick

# The services tier runs what the quick tier skips. If a program cannot be installed, the other tests still run.
check-services:
	@./testscripts/run/prepare; prepared=$$?; $(SUITE) -skip '$(SLOW)' services && exit $$prepared

# Runs a tier N times without the test cache, and counts the failures of each test.
TIER ?= check
N    ?= 10
repeat:
	@$(MAKE) --no-print-directory $(TIER) REPEAT=$(N)

prepare:
	./testscripts/run/prepare

# On a new machine, most of its time goes into the libraries, whose results it keeps.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
staticcheck:
	$(LESS_GC) $(GO) run $(STATICCHECK) ./...

vet:
	@files=$$("$$($(GO) env GOROOT)/bin/gofmt" -l cmd lib packaging testscripts) && test -z "$$files" || \
	  { echo "$$files"; echo 'error: gofmt would change these files'; exit 1; }
	$(LESS_GC) $(GO) vet ./...

# Everything, to run before a release. It takes hours, and resumes: what has passed on this commit is skipped.
check-all:
	@[ "$$(id -u)" = 0 ] || { echo 'error: make check-all needs root; make check does not' >&2; exit 1; }
	@./testscripts/run/parts --resume check check-services staticcheck demo bench-quick test-slow histories race-all \
	  check-lab check-lab-bare

# The lab's parts of check-all, which run two scripts at a time and resume script by script.
check-lab-bare: RELEASE = bare
check-lab check-lab-bare:
	$(MAKE) lab RELEASE=$(RELEASE) KERNEL=testing JOBS=$(or $(JOBS),2) LEDGER=testscripts/run/ledger

# What a replica and a restored manager get back of the state, after many random histories.
histories:
	IWX_HISTORIES=1000 $(SUITE) only -timeout 60m -run 'TestReplicaFollows|TestRecoverChanges' ./lib/state

# Tests that need releases before the latest, or repeat at a larger size or with more kills what others test.
SLOW := TestScripts/^(cluster-disk-hangs|cluster-disk-unreadable|cluster-read-only|cluster-replica-broken|cluster-replica-rebuild|cluster-replica-repair|cluster-replica-stopped|cluster-until-failover|cluster-until-switchover|mail-many|round-trip|sequence-roles|site-cron-delete|site-large|site-php-burst|site-programs-cost|site-programs-load|site-programs-release|site-stall-load|slow-systemd)$$|^TestEarlierReleases$$|TestPackages/release|TestLargeChange|^TestYear$$|TestThousandChangesUnderLoadLoseNothing|Test(Convert|Import)SurvivesKills

test: check check-services

test-slow:
	$(SUITE) only -parallel 4 -timeout 90m -run '$(SLOW)' ./...

# The race detector, on the checks of services, where it has found faults, and on what follows them.
# race-all looks at everything. Randomized tests run fewer rounds with -short: further
# kills show the detector nothing new. SQLite, translated from C, is left out: it would take most of the time.
RACE = $(SUITE) only -race -gcflags='modernc.org/sqlite/lib=-race=false' -short
race:
	$(RACE) -parallel 6 -timeout 25m ./lib/lb/health ./lib/ops/balancer

race-all:
	$(RACE) -timeout 60m ./lib/... ./testscripts/tools/...

bench: build
	./testscripts/run/prepare bench
	$(GO) run ./testscripts/bench bin

# What operations cost at ten times the usual size, as a multiple of their cost at that size.
bench-large: build
	$(GO) run ./testscripts/bench bin large

# What a snapshot, a restore and a new database cost with 1,000 sites.
bench-backups: build
	$(GO) run ./testscripts/bench bin backups

# What importing cPanel accounts costs, compared with tar and mariadb. It needs 30 GB in TMPDIR.
bench-migration: build
	$(GO) run ./testscripts/bench $(BIN) migration

# Mail: logins, deliveries and memory compared with a plain server, and 2,000 connections through two nodes.
bench-mail: build
	$(GO) run ./testscripts/bench $(BIN) mail

# What a cluster notices of thousands of hostile connections.
bench-hostile: build
	$(GO) run ./testscripts/bench bin hostile

# What visitors lose behind iwx, and behind other balancers: those that are proxies
# in network namespaces, those in the kernel on servers of the lab.
bench-lb: packages
	./testscripts/run/prepare lab
	$(GO) run ./testscripts/bench/web $(BIN)
	$(LAB) -name bench -scripts testscripts/lab/bench -jobs 1

# All benchmarks once, with few of each: they work, and their figures mean nothing. They mostly wait, so two run at a time.
AS_ROOT = [ "$$(id -u)" != 0 ] ||
bench-quick: build
	QUICK=1 $(MAKE) -j 2 quick-queue quick-lb >/dev/null

quick-queue:
	$(GO) run ./testscripts/bench $(BIN)
	$(AS_ROOT) $(GO) run ./testscripts/bench $(BIN) hostile
	$(AS_ROOT) $(GO) run ./testscripts/bench $(BIN) large
	$(AS_ROOT) $(GO) run ./testscripts/bench $(BIN) backups
	$(AS_ROOT) $(GO) run ./testscripts/bench $(BIN) migration

quick-lb:
	$(AS_ROOT) $(GO) run ./testscripts/bench/web $(BIN)

demo: build
	./testscripts/demo/tour

# Records the demo for the README. script(1) gives it a terminal, so that tables are coloured and fit the width.
demo-svg: build
	TERM=xterm NO_COLOR= script -qec 'stty cols 100 rows 22; ./testscripts/demo/tour' /dev/null </dev/null >$(BIN)/demo.out
	$(GO) run ./testscripts/demo/svg <$(BIN)/demo.out >$(BIN)/demo.svg
	mv $(BIN)/demo.svg testscripts/demo/demo.svg
	rm $(BIN)/demo.out

# Whole servers: see testscripts/lab. One script: make lab RUN=NAME. Some scripts upgrade to the
# packages of the next version.
RELEASE ?= 13# of Debian, or bare, or el
SCRIPTS ?= testscripts/lab$(addprefix /,$(filter bare el,$(RELEASE)))
# The installed kernel, or that of testing: see testscripts/lab/kernel. firewalld needs the latter, and so
# do processors with AMX, whose registers older kernels cannot restore in user mode.
KERNEL ?= $(if $(filter el,$(RELEASE))$(shell grep -m 1 -ow amx_tile /proc/cpuinfo),testing,installed)
# go run does not pass SIGTERM on, so the lab gets it when go ends.
LAB = $(if $(filter testing,$(KERNEL)),kernel=$$(./testscripts/lab/kernel) && PATH=$$kernel:$$PATH && )exec $(GO) run -exec 'setpriv --pdeathsig TERM' ./testscripts/lab -dist $(DIST)
CHOSEN = $(shell ls $(SCRIPTS) | sed -n 's/\.txtar$$//p' | grep -E '$(RUN)')
lab: packages $(if $(filter mail packages upgrade wordpress,$(CHOSEN)),later)
	./testscripts/run/prepare lab $(RELEASE)
	$(LAB) -scripts '$(SCRIPTS)' -release '$(RELEASE)' -run '$(RUN)' $(JOBS:%=-jobs %) $(LEDGER:%=-ledger %)

# Installs what the tests need, and builds the servers' disk image ahead of its first use.
lab-image:
	./testscripts/run/prepare lab $(RELEASE)
	$(LAB) -release '$(RELEASE)' -image

# A cluster is upgraded from Debian 12 to 13. That takes half an hour with KERNEL=testing, and else
# hours: packages are installed slowly in user mode.
lab-upgrade: packages
	./testscripts/run/prepare lab
	$(LAB) -scripts testscripts/lab/upgrade -release 12 -limit 5h -script-limit 5h

# The script of the lab that uses every part once.
smoke:
	$(MAKE) lab RUN='^smoke$$'

# What can be counted of how the code reads.
metrics:
	$(GO) run ./testscripts/conventions/metrics

lab-shell: packages
	./testscripts/run/prepare lab
	$(LAB) -release '$(RELEASE)' -shell

# The same packages, with the next version number.
LATER = $(shell echo $(VERSION) | awk -F. -v OFS=. '{ $$NF = $$NF + 1; print }')
later:
	$(MAKE) -s packages COMPRESS=$(COMPRESS) VERSION=$(LATER) DIST='$(DIST)/later' BIN='$(DIST)/later/bin'

install: build
	install -d '$(DESTDIR)'$(SBINDIR) '$(DESTDIR)'$(LIBEXECDIR) '$(DESTDIR)'$(UNITDIR)
	install -m 755 $(addprefix $(BIN)/,$(TOOLS)) '$(DESTDIR)'$(SBINDIR)
	install -m 755 $(BIN)/iwx-acme $(BIN)/iwx-api $(BIN)/iwx-attempt $(BIN)/iwx-job $(BIN)/iwx-relay $(BIN)/iwx-sited '$(DESTDIR)'$(LIBEXECDIR)
	./packaging/manual '$(DESTDIR)'$(MANDIR)
	install -d '$(DESTDIR)'/usr/share/bash-completion/completions '$(DESTDIR)'$(ZSHDIR) '$(DESTDIR)'/usr/share/fish/vendor_completions.d
	install -m 644 completions/_iwx '$(DESTDIR)'$(ZSHDIR)
	for t in $(TOOLS); do \
	  install -m 644 completions/iwx.bash '$(DESTDIR)'/usr/share/bash-completion/completions/$$t && \
	  install -m 644 completions/iwx.fish '$(DESTDIR)'/usr/share/fish/vendor_completions.d/$$t.fish || exit 1; done
	for u in packaging/systemd/*; do \
	  sed 's|/usr/sbin/iwx-|$(SBINDIR)/iwx-|; s|/usr/libexec/iwx/|$(LIBEXECDIR)/|' $$u > '$(DESTDIR)'$(UNITDIR)/$${u##*/} && chmod 644 '$(DESTDIR)'$(UNITDIR)/$${u##*/} || exit 1; done
	install -d '$(DESTDIR)'/usr/share/iwx && install -m 644 packaging/prometheus/* '$(DESTDIR)'/usr/share/iwx
	install -D -m 644 packaging/journald/iwx.conf '$(DESTDIR)'$(UNITDIR)/systemd-journald.service.d/iwx.conf
	install -D -m 644 packaging/phpsessionclean/iwx.conf '$(DESTDIR)'$(UNITDIR)/phpsessionclean.service.d/iwx.conf
	install -D -m 644 packaging/sysusers.d/iwx.conf '$(DESTDIR)'/usr/lib/sysusers.d/iwx.conf
	install -D -m 644 packaging/tmpfiles.d/iwx.conf '$(DESTDIR)'/usr/lib/tmpfiles.d/iwx.conf
	install -D -m 644 packaging/modprobe.d/iwx.conf '$(DESTDIR)'/usr/lib/modprobe.d/iwx.conf
	install -D -m 644 packaging/sysctl.d/60-iwx.conf '$(DESTDIR)'/usr/lib/sysctl.d/60-iwx.conf
	install -D -m 644 packaging/needrestart/iwx.conf '$(DESTDIR)'/etc/needrestart/conf.d/iwx.conf

# What Enterprise Linux needs besides.
install-el: install
	install -D -m 644 packaging/el/iwx.cil '$(DESTDIR)'/usr/share/selinux/packages/iwx.cil
	install -D -m 644 packaging/el/iwx-php.conf '$(DESTDIR)'/usr/lib/tmpfiles.d/iwx-php.conf

# $(DIST) gets the Debian and the RPM package for GOARCH, in place of those of earlier versions.
# The best compression takes five minutes, so the lab and the tests use COMPRESS=fast.
COMPRESS ?= best
lab lab-upgrade lab-shell bench-lb later: COMPRESS = fast
packages: build
	rm -f '$(DIST)'/iwx_*.deb '$(DIST)'/iwx-*.rpm
	./packaging/stage '$(DIST)/stage' '$(VERSION)'
	cd '$(DIST)/stage' && export VERSION='$(VERSION)' ARCH=$$($(GO) env GOARCH) && echo deb rpm | \
	  xargs -n 1 -P 2 env -u GOARCH $(GO) run $(NFPM) package -f '$(CURDIR)/packaging/nfpm.yaml' -t .. -p
	env -u GOARCH $(GO) run ./packaging/compress '$(COMPRESS)' '$(DIST)'/iwx_*.deb '$(DIST)'/iwx-*.rpm

# $(DIST)/repo gets a repository for apt and dnf with packages for each of ARCHES, signed by KEY.
ARCHES ?= amd64 arm64
repo:
	./packaging/repo '$(DIST)/repo' '$(KEY)'
	for a in $(ARCHES); do $(MAKE) -s packages VERSION='$(VERSION)' GOARCH=$$a DIST='$(DIST)'/$$a BIN='$(DIST)'/$$a/bin || exit 1; done
	./packaging/repo '$(DIST)/repo' '$(KEY)' $(ARCHES:%='$(DIST)'/%/iwx[-_]*)

# The source with its version, for those who build without git.
dist:
	mkdir -p '$(DIST)'
	git archive --prefix='iwx-$(VERSION)/' --add-virtual-file='iwx-$(VERSION)/VERSION:$(VERSION)' -o '$(DIST)/iwx-$(VERSION).tar.gz' HEAD

clean:
	rm -rf bin dist
