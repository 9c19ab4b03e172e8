// Traces that are kept because they are linked to a failed one.

export const LINKED_POLICY = "linked";

/**
 * Such a trace has the probability 0, because it stands for no others. The name alone would not tell: a file without
 * `flows` may give it to a policy.
 * @param {{ policy: string, probability: number }} kept a decision or a found trace
 */
export function isLinked({ policy, probability }) {
  return policy === LINKED_POLICY && probability === 0;
}
