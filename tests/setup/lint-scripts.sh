#!/usr/bin/env bash
# `make lint-scripts`: runs ShellCheck on the shell scripts and Ruff on the Python scripts of the checkout in
# the current folder, and mypy on the Python that is not a test. A new script is checked as soon as it
# exists. Only the scripts in unlinted-scripts.txt are exempt.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"

install_linters() {
    local packages=(mypy==2.5.0 ruff==0.17.9)
    take_turns linters

    if conda_install shellcheck shellcheck=0.11.0; then PATH=$peers/shellcheck/bin:$PATH; fi
    has shellcheck || die "shellcheck not found: install it, or micromamba"

    PATH=$peers/linters/bin:$PATH
    is_installed linters "${packages[*]}" && return
    say "linters: installing ${packages[*]}"
    rm -rf "$peers/linters"
    python3 -m ensurepip --version &>/dev/null || apt_install python3-venv
    python3 -m venv "$peers/linters"
    "$peers/linters/bin/python" -m pip install --quiet --disable-pip-version-check --only-binary :all: "${packages[@]}"
    mark_installed linters "${packages[*]}"
}

# Prints the files that have a script's extension or begin with `#!`, also those that git does not track yet.
candidates() {
    {
        git ls-files --cached --others --exclude-standard '*.sh' '*.py'
        git grep --untracked -I --files-with-matches '^#!/' || true
    } | sort -u | grep -vxFf "$repository/tests/setup/unlinted-scripts.txt" || true
}

shell=() python=() typed=()
while read -r file; do
    [ -f "$file" ] || continue
    first_line=$(head -n 1 "$file")

    if [[ $file = *.py || $first_line = '#!'*python* ]]; then
        python+=("$file")
        [[ $file = tests/* && $file != tests/setup/* ]] || typed+=("$file")
    elif [[ $file = *.sh || $first_line = '#!'*sh* ]]; then
        shell+=("$file")
    fi
done < <(candidates)

install_linters

failed=()
[ ${#shell[@]} = 0 ] || shellcheck --external-sources --source-path=SCRIPTDIR "${shell[@]}" || failed+=(shellcheck)
[ ${#python[@]} = 0 ] || ruff check --quiet --no-cache "${python[@]}" || failed+=(ruff)
# One run for each file, because scripts in different folders may have the same name.
for file in "${typed[@]}"; do
    mypy --strict --ignore-missing-imports --no-error-summary --cache-dir /dev/null "$file" || failed+=("mypy:$file")
done

[ ${#failed[@]} = 0 ] || fail "${failed[*]}"
echo "ok: ${#shell[@]} shell scripts and ${#python[@]} Python scripts pass their linters"
