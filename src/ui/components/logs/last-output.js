/** @type {(props: object) => null} */
export const LastOutput = () => null;
