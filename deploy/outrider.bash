# Completion for bash: asks the program itself for its commands and options.
_outrider() {
    local words=() word
    for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
        [[ $word == -* ]] || words+=("$word")
    done
    local known
    known=$("${COMP_WORDS[0]}" "${words[@]}" --help 2>/dev/null |
        sed -nE 's/^  (-[^- ],)?(--[a-z-]+|[a-z]+)[ ,].*/\2/p')
    mapfile -t COMPREPLY < <(compgen -W "$known" -- "${COMP_WORDS[COMP_CWORD]}")
}
complete -o default -F _outrider outrider
