# The targets that build what a release ships. The Makefile includes this file.

HOST_TUPLE = $(shell rustc --print host-tuple)

.PHONY: dist static image packages release release-program release-images release-chart release-checksums release-push release-scripts

# Build target/dist/ketcd with link-time optimisation, for images and measurements.
dist: build-needs
	$(CARGO) build --profile dist --locked

# Build target/static/ketcd as `dist` does, with the C library in it. With --target, the flag does not reach the compiler's plug-ins.
# By default two crates look a function up with dlsym, which finds nothing in a static program. Then getrandom needs /dev/urandom, and
# rustix does not find the vDSO, so that it reads the clock with a system call. Its feature `runtime` links that function.
static: build-needs
	RUSTFLAGS='-C target-feature=+crt-static --cfg getrandom_backend="linux_getrandom"' \
	$(CARGO) build --profile dist --locked --target $(HOST_TUPLE) --features rustix/runtime
	install -D $(TARGET_DIR)/$(HOST_TUPLE)/dist/ketcd $(TARGET_DIR)/static/ketcd

# Build both images from source, with Docker or buildah, and run the README's first commands against each.
image:
	@tests/packaging/image/run.sh

# Install from the packages of `cargo package` and from a git URL, and try each program; INSTALL_ARGS=--debug is quicker.
packages: build-needs
	@tests/packaging/packages/run.sh $(INSTALL_ARGS)

# Write archive, wheel, images, chart and checksums to target/artifacts.
release: release-program release-images release-chart release-checksums

release-program: static
	deploy/release.sh program
	@tests/packaging/packages/artifacts.sh $(TARGET_DIR)/artifacts

release-images: static
	deploy/release.sh images

release-chart release-checksums release-push: release-%:
	deploy/release.sh $*

# Test the Dockerfile with small static and dynamic programs, and push a release of them to a registry on loopback. It needs root.
release-scripts:
	@tests/packaging/image/release.sh
