# The targets that build what a release ships. The Makefile includes this file.

.PHONY: dist static image packages release release-program release-images release-chart release-checksums release-push release-scripts

# Build target/dist/ketcd with link-time and profile-guided optimisation, or target/static/ketcd, which also has the C library in it.
dist static: build-needs
	CARGO='$(CARGO)' deploy/dist.sh $@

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
