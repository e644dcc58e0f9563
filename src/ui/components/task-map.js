/** @type {(props: object) => null} */
export const TaskMap = () => null;
